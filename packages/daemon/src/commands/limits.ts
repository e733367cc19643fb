import type { LimitsView } from '@quarry/console';
import { formatRate } from '@quarry/runtime';
import { settingOf } from '../catalogue.ts';
import { CliError } from '../cli/cli-error.ts';
import { examples } from '../cli/command-help.ts';
import type { Cli } from '../cli/feature-cli.ts';
import type { ConfigKey } from '../config/config.ts';
import { changeLimits, showStatus } from '../control/control-api.ts';
import type { ClusterReport } from '../daemon.ts';
import { clusterLine } from './ban.ts';

interface Limit {
  readonly name: keyof LimitsView;
  readonly key: ConfigKey;
  /** Name of the option's value in commander. */
  readonly option: string;
  readonly about: string;
}

const limits: readonly Limit[] = [
  {
    name: 'uploadBytesPerSecond',
    key: 'limits.uploadBytesPerSecond',
    option: 'uploadRate',
    about: 'What this host sends to others, such as 100MiB/s or unlimited',
  },
  {
    name: 'downloadBytesPerSecond',
    key: 'limits.downloadBytesPerSecond',
    option: 'downloadRate',
    about: 'What this host receives from others',
  },
  {
    name: 'originBytesPerSecond',
    key: 'limits.originBytesPerSecond',
    option: 'originRate',
    about: 'What all hosts together read from Glance',
  },
  {
    name: 'originReads',
    key: 'limits.originReads',
    option: 'originReads',
    about: 'Number of reads from Glance at the same time, of all hosts together',
  },
];

/** Adds `limits`, which changes the given limits and prints all. */
export function addLimits(cli: Cli): void {
  const command = cli.program.command('limits').description('Show or change the limits of the running daemon');
  for (const { key, about } of limits) command.option(`--${settingOf(key).flag} <value>`, about);
  command
    .option('--cluster', 'Set the limits on Glance on all hosts that trust this one, also after restarts')
    .option('--reset', 'With --cluster: each host uses its configured limits again')
    .option('--node <host>', 'Another host, which must trust this one')
    .addHelpText('after', examples('quarry limits', 'quarry limits --origin-rate 300MB/s --cluster'));
  cli.ask(
    command,
    async (
      send,
      options: Readonly<Record<string, unknown>> & { cluster?: boolean; reset?: boolean; node?: string },
    ) => {
      const change: { -readonly [Name in keyof LimitsView]?: LimitsView[Name] } = {};
      for (const limit of limits)
        if (options[limit.option] !== undefined) change[limit.name] = valueOf(limit, options[limit.option]);
      const { cluster: isClusterWide, reset: isReset, node } = options;
      if (isReset && !isClusterWide) throw new CliError('CLI_BAD_ARGUMENT', '--reset needs --cluster');
      const request = { ...change, isClusterWide, isReset, node };
      // callers who may only look can see the limits, too
      const isChange = Object.values(request).some((value) => value !== undefined);
      const now: LimitsView & { readonly cluster?: ClusterReport } = isChange
        ? await send(changeLimits, request)
        : (await send(showStatus)).limits;
      return now;
    },
    async (view, _, names) =>
      [
        `sending    ${rateText(view.uploadBytesPerSecond)}`,
        `receiving  ${rateText(view.downloadBytesPerSecond)}`,
        `origin     ${rateText(view.originBytesPerSecond)}, ${view.originReads ?? 'any number of'} reads, for all hosts together`,
        ...(view.cluster ? [clusterLine(view.cluster, await names())] : []),
      ].join('\n'),
  );
}

function valueOf({ key }: Limit, raw: unknown): number | null {
  const { kind, flag } = settingOf(key);
  const value = kind.parse(raw);
  if (typeof value !== 'number')
    throw new CliError('CLI_BAD_ARGUMENT', `--${flag} is ${JSON.stringify(raw)}, but must be ${kind.says}`);
  return value === Infinity ? null : value;
}

function rateText(bytesPerSecond: number | null): string {
  return formatRate(bytesPerSecond ?? Infinity);
}
