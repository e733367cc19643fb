/** Commands that control a running daemon: `limits`, `drain`, `pause` and `ban`. */
import type { Limits } from '@quarry/summaries';
import { formatRate } from '@quarry/runtime';
import { Option } from 'commander';
import { CliError, parseOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli, GivenSettings, Names } from '../../cli/feature-cli.ts';
import { printOrder } from '../../cli/orders.ts';
import { SettingOption } from '../../cli/setting-option.ts';
import { textTable } from '../../cli/terminal.ts';
import { finiteOrNull } from '../../common/call-types.ts';
import type { BannedPeer, SettingReport } from '../../common/call-types.ts';
import { coreSettings } from '../../config/settings.ts';
import * as api from '../../control/control-api.ts';
import type { Feature } from '../../node/node.ts';
import { addDrain } from './drain.ts';

export const operator: Feature = {
  name: 'operator',
  addCommands(cli) {
    addLimits(cli);
    addPause(cli);
    addDrain(cli);
    addBan(cli);
  },
  async open(node) {
    const { connectOperator } = await import('./connect-operator.ts');
    connectOperator(node);
  },
};

/** The `--help` text for each limit. */
const limitHelp: readonly (readonly [keyof Limits, string])[] = [
  ['uploadBytesPerSecond', 'Upload rate limit to other hosts, such as 100MiB/s or unlimited'],
  ['downloadBytesPerSecond', 'Download rate limit from other hosts'],
  ['originBytesPerSecond', 'Cluster-wide rate limit for reads from Glance'],
  ['originReads', 'Cluster-wide limit on concurrent reads from Glance'],
];

/** Adds `quarry limits`, which changes the given limits and then prints all limits. */
function addLimits(cli: Cli): void {
  const command = cli.program.command('limits').description("Show or change the running daemon's limits");
  for (const [name, about] of limitHelp)
    command.addOption(new SettingOption(`limits.${name}`, coreSettings[`limits.${name}`], about));
  command
    .option('--cluster', 'On a seeder: set the Glance limits on all hosts, persistently')
    .option('--reset', "With --cluster: restore each host's configured limits")
    .option('--node <host>', 'On a seeder: apply to the given host instead')
    .addHelpText('after', examples('quarry limits', 'quarry limits --origin-rate 300MB/s --cluster'));
  cli.run(command, async (session, options: { cluster?: boolean; reset?: boolean; node?: string }) => {
    const { send, flags } = session;
    const change = Object.fromEntries(limitHelp.map(([name]) => [name, parseLimit(`limits.${name}`, flags())]));
    const { cluster: isClusterWide, reset: isReset, node } = options;
    if (isReset && !isClusterWide) throw new CliError('CLI_BAD_ARGUMENT', '--reset requires --cluster');
    const request = { ...change, isClusterWide, isReset, node };
    const isChange = Object.values(request).some((value) => value !== undefined);
    const now: Limits & SettingReport = isChange
      ? await send(api.changeLimits, request)
      : (await send(api.showStatus)).limits;
    const scope = `These settings apply to ${node ?? 'one host'}. Run "quarry status --verbose" to see the cluster-wide Glance limit.`;
    await printOrder(session, now, (summary) => [
      `upload     ${rateText(summary.uploadBytesPerSecond)}`,
      `download   ${rateText(summary.downloadBytesPerSecond)}`,
      `Glance     ${rateText(summary.originBytesPerSecond)}, ${summary.originReads ?? 'unlimited'} concurrent reads`,
      ...(isClusterWide ? [] : [scope]),
    ]);
  });
}

/** Returns null for "unlimited", and undefined if the option was not given. */
function parseLimit(key: `limits.${keyof Limits}`, given: GivenSettings): number | null | undefined {
  if (given[key] === undefined) return undefined;
  const { kind, flag } = coreSettings[key];
  return finiteOrNull(parseOption(`--${flag}`, given[key], kind));
}

function rateText(bytesPerSecond: number | null): string {
  return formatRate(bytesPerSecond ?? Infinity);
}

const pauseCommands = [
  {
    name: 'pause',
    call: api.pause,
    done: 'Paused reads from Glance',
    about: 'Stop reading from Glance until "quarry resume", but keep serving cached images',
  },
  {
    name: 'resume',
    call: api.resume,
    done: 'Resumed reads from Glance',
    about: 'Resume reading from Glance after "quarry pause"',
  },
];

function addPause(cli: Cli): void {
  for (const { name, call, about, done } of pauseCommands) {
    const command = cli.program
      .command(name)
      .description(about)
      .option('--cluster', 'On a seeder: apply to all hosts')
      .addOption(new Option('--node <host>', 'On a seeder: apply to the given host instead').conflicts('cluster'))
      .addHelpText('after', examples(`quarry ${name} --cluster`, `quarry ${name} --node compute-7`));
    cli.run(command, async (session, { node, cluster: isClusterWide }: { node?: string; cluster?: boolean }) => {
      const report = await session.send(call, { node, isClusterWide });
      await printOrder(session, report, ({ hosts }) => [
        hosts ? `${done}.` : `${done} on ${node ?? 'this host'} only.`,
      ]);
    });
  }
}

interface BanFlags {
  readonly reason?: string;
  readonly remove?: boolean;
  readonly cluster?: boolean;
  readonly node?: string;
}

/** Adds `quarry ban`, which also lifts bans. Without a host argument, it lists the banned hosts. */
function addBan(cli: Cli): void {
  const command = cli.program
    .command('ban')
    .alias('bans')
    .argument('[host]', 'Host name, address, or full or partial peer ID')
    .description('Ban a host from the cluster, or list banned hosts')
    .option('--reason <text>', 'Reason for the ban, shown to other operators')
    .option('--remove', 'Lift the ban')
    .option('--cluster', 'On a seeder: ban the host cluster-wide and revoke all join tokens')
    .option('--node <host>', 'On a seeder: make the change on the given host instead')
    .addHelpText(
      'after',
      examples('quarry ban compute-7 --reason "broken disk" --cluster', 'quarry ban compute-7 --remove --cluster'),
    );
  cli.run(command, async (session, flags: BanFlags, [peer]) => {
    const { send, print } = session;
    const { reason = '', remove, cluster: isClusterWide, node } = flags;
    if (peer === undefined) return await print(await send(api.listBans), bansText);
    if (remove !== true && reason === '')
      throw new CliError('CLI_BAD_ARGUMENT', '--reason is required: state why the host is being banned');
    const request = { peer, isClusterWide, node };
    const done = await (remove ? send(api.unban, request) : send(api.ban, { ...request, reason }));
    const removed = done.wasBanned === false ? 'was not banned' : 'is no longer banned';
    const state = remove ? removed : 'is banned';
    const where = isClusterWide ? '' : ` on ${node ?? 'this host'}`;
    await printOrder(session, done, (shown, names) => [`${names.host(shown.peer)} ${state}${where}.`]);
  });
}

function bansText(bans: readonly BannedPeer[], names: Names): string {
  if (bans.length === 0) return 'No hosts are banned.';
  const rows = bans.map(({ peer, host, sinceMs, reason }) => [
    names.host(peer) === peer ? (host ?? '') : names.host(peer),
    peer,
    new Date(sinceMs).toISOString().slice(0, 16),
    reason,
  ]);
  return textTable(['host', 'peer ID', 'since', 'reason'], rows);
}
