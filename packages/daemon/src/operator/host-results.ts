/** Builds the result of a cluster-wide order on each host. */
import type { PeerId } from '@quarry/content';
import type { HostResult, HostState } from '@quarry/summaries/orders';
import type { IssueReport } from '@quarry/tracker';
import type { HostList } from '../cluster/host-list.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { version } from '../version.ts';

export interface HostResultDeps {
  readonly self: PeerId;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'absentMembers'>;
  readonly hostNames: () => ReadonlyMap<string, string>;
}

/** Returns a function that describes the result on one host. */
export function describeHosts({ hostNames }: Pick<HostResultDeps, 'hostNames'>) {
  const names = hostNames();
  return (peer: string, state: HostState, detail: string = ''): HostResult => ({
    peer,
    host: names.get(peer) || peer,
    state,
    detail,
  });
}

/** The detail for a host that is offline when a cluster setting is issued. */
export const APPLIES_LATER = 'will apply it on reconnecting';
const BANNED = 'the host is banned and receives no commands: run the command on it, or run "quarry hosts remove"';

/** Lists every host that a setting applies to, including this one. That excludes the host which the setting is about. */
export function resultsOfSetting(
  deps: HostResultDeps & { readonly hostList: Pick<HostList, 'all'> },
  { setting, confirmed }: IssueReport,
): HostResult[] {
  const { self, swarm } = deps;
  const resultOf = describeHosts(deps);
  const applied = new Set([self, ...confirmed]);
  const subject = 'peer' in setting.change ? setting.change.peer : undefined;
  // A banned host still reads from Glance, so it matters for pauses and limits, but not for another host's ban.
  const banned = subject === undefined ? deps.hostList.all().filter(({ state }) => state === 'banned') : [];
  const isBanned = new Set(banned.map(({ peer }): string => peer));
  const results = [
    ...swarm.absentMembers().map(({ peer }) => resultOf(peer, 'offline', APPLIES_LATER)),
    ...swarm.members().map((member) => resultOf(member.peer, 'unconfirmed', adviceFor(member.version))),
  ].filter(({ peer }) => !applied.has(peer as PeerId) && !isBanned.has(peer));
  for (const peer of isBanned) if (!applied.has(peer as PeerId)) results.push(resultOf(peer, 'failed', BANNED));
  return [...Array.from(applied, (peer) => resultOf(peer, 'done')), ...results].filter(({ peer }) => peer !== subject);
}

function adviceFor(hostVersion: string): string {
  if (hostVersion === version) return "check the host's log and run the command again";
  return `version ${hostVersion} may not support this command`;
}
