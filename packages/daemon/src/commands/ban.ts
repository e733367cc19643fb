import { CliError } from '../cli/cli-error.ts';
import { examples } from '../cli/command-help.ts';
import type { Cli, Names } from '../cli/feature-cli.ts';
import { textTable } from '../cli/terminal.ts';
import * as api from '../control/control-api.ts';
import type { BannedPeer, ClusterReport } from '../daemon.ts';

interface BanFlags {
  readonly reason?: string;
  readonly remove?: boolean;
  readonly cluster?: boolean;
  readonly lock?: boolean;
  readonly unlock?: boolean;
  readonly node?: string;
}

/** Adds `ban`, which also ends bans and locks the cluster. Without a host, it lists the banned ones. */
export function addBan(cli: Cli): void {
  const command = cli.program
    .command('ban')
    .alias('bans')
    .argument('[host]', 'Host name, address, peer id or a part of it')
    .description('Disconnect a host from the cluster, or list banned hosts')
    .option('--reason <text>', 'Why, for other operators')
    .option('--remove', 'End the ban. While the cluster is locked, this also admits a new host')
    .option('--cluster', 'On all hosts that trust this one')
    .option('--lock', 'Admit no new hosts, so that a banned host cannot return with a new peer id')
    .option('--unlock', 'Admit every host with the cluster key again')
    .option('--node <host>', 'Make the change on another host, which must trust this one')
    .addHelpText('after', examples('quarry ban compute-7 --reason "broken disk" --cluster', 'quarry ban --lock'));
  cli.run(command, async ({ send, print }, flags: BanFlags, [peer]) => {
    const { reason = '', remove, cluster: isClusterWide, lock, unlock, node } = flags;
    if (lock === true || unlock === true) {
      if (peer !== undefined || lock === unlock)
        throw new CliError('CLI_BAD_ARGUMENT', '--lock and --unlock change the whole cluster: use one, without a host');
      const report = await send(api.lock, { isLocked: lock === true, node });
      return await print(
        report,
        (_, names) => `The cluster is ${lock ? 'locked' : 'unlocked'}. ${clusterLine(report, names)}`,
      );
    }
    if (peer === undefined) return await print(await send(api.listBans), bansText);
    if (remove !== true && reason === '')
      throw new CliError('CLI_BAD_ARGUMENT', '--reason is missing: say why the host is banned');
    const request = { peer, isClusterWide, node };
    const done = await (remove ? send(api.unban, request) : send(api.ban, { ...request, reason }));
    const state = remove ? (done.wasBanned === false ? 'was not banned' : 'is no longer banned') : 'is banned';
    await print(done, (_, known) =>
      [`${known.host(done.peer)} ${state}.`, ...(done.cluster ? [clusterLine(done.cluster, known)] : [])].join(' '),
    );
  });
}

function bansText(bans: readonly BannedPeer[], names: Names): string {
  if (bans.length === 0) return 'No host is banned.';
  const rows = bans.map(({ peer, host, sinceMs, reason }) => [
    names.host(peer) === peer ? (host ?? '') : names.host(peer),
    peer,
    new Date(sinceMs).toISOString().slice(0, 16),
    reason,
  ]);
  return textTable(['host', 'peer id', 'since', 'reason'], rows);
}

export function clusterLine({ taken, notTaken }: ClusterReport, names: Names): string {
  const all = taken.length + notTaken.length;
  const refused = notTaken.map((peer) => names.host(peer)).join(', ');
  const hint = notTaken.length === 0 ? '' : ` Refused by ${refused}: add this host to their trust.publishers.`;
  return `Applied by ${taken.length} of ${all} connected hosts. Others follow when they connect.${hint}`;
}
