import type { LimitsView } from '@quarry/console';
import { formatRate } from '@quarry/runtime';
import { settingOf } from '../catalogue.ts';
import { badOption, CliError } from '../cli/cli-error.ts';
import { examples } from '../cli/command-help.ts';
import type { Cli, GivenSettings } from '../cli/feature-cli.ts';
import type { ConfigKey } from '../config/config.ts';
import * as api from '../control/control-api.ts';
import type { ClusterReport } from '../daemon.ts';
import { finiteOrNull } from '../json.ts';
import { clusterLine } from './ban.ts';

/** The text of `--help` for each limit. */
const limitHelp: readonly (readonly [keyof LimitsView, string])[] = [
  ['uploadBytesPerSecond', 'What this host sends to others, such as 100MiB/s or unlimited'],
  ['downloadBytesPerSecond', 'What this host receives from others'],
  ['originBytesPerSecond', 'What all hosts together read from Glance'],
  ['originReads', 'Number of reads from Glance at the same time, of all hosts together'],
];

/** Adds `limits`, which changes the given limits and prints all. */
export function addLimits(cli: Cli): void {
  const command = cli.program.command('limits').description('Show or change the limits of the running daemon');
  for (const [name, about] of limitHelp) command.option(`--${settingOf(`limits.${name}`).flag} <value>`, about);
  command
    .option('--cluster', 'Set the limits on Glance on all hosts that trust this one, also after restarts')
    .option('--reset', 'With --cluster: each host uses its configured limits again')
    .option('--node <host>', 'Another host, which must trust this one')
    .addHelpText('after', examples('quarry limits', 'quarry limits --origin-rate 300MB/s --cluster'));
  cli.run(command, async ({ send, print, flags }, options: { cluster?: boolean; reset?: boolean; node?: string }) => {
    const change = Object.fromEntries(limitHelp.map(([name]) => [name, parseLimit(`limits.${name}`, flags())]));
    const { cluster: isClusterWide, reset: isReset, node } = options;
    if (isReset && !isClusterWide) throw new CliError('CLI_BAD_ARGUMENT', '--reset needs --cluster');
    const request = { ...change, isClusterWide, isReset, node };
    // callers who may only look can see the limits, too
    const isChange = Object.values(request).some((value) => value !== undefined);
    const now: LimitsView & { readonly cluster?: ClusterReport } = isChange
      ? await send(api.changeLimits, request)
      : (await send(api.showStatus)).limits;
    await print(now, (view, names) =>
      [
        `sending    ${rateText(view.uploadBytesPerSecond)}`,
        `receiving  ${rateText(view.downloadBytesPerSecond)}`,
        `origin     ${rateText(view.originBytesPerSecond)}, ${view.originReads ?? 'any number of'} reads, for all hosts together`,
        ...(view.cluster ? [clusterLine(view.cluster, names)] : []),
      ].join('\n'),
    );
  });
}

/** Null: no limit. Undefined: the option was not given. */
function parseLimit(key: ConfigKey, given: GivenSettings): number | null | undefined {
  if (given[key] === undefined) return undefined;
  const { kind, flag } = settingOf(key);
  const value = kind.parse(given[key]);
  if (typeof value !== 'number') throw badOption(`--${flag}`, given[key], kind.says);
  return finiteOrNull(value);
}

function rateText(bytesPerSecond: number | null): string {
  return formatRate(bytesPerSecond ?? Infinity);
}
