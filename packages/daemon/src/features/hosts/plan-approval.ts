/**
 * Plans `quarry hosts approve`, without side effects. Once the plan is applied, each approved host name has one
 * certificate.
 */
import { DEFAULT_GROUP } from '@quarry/pins';
import type { KnownHost } from '../../cluster/host-list.ts';
import { findMember, isSameHostName } from '../../cluster/member-names.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import type { Approval, ApprovalPlan, ApprovalRequest } from './api.ts';

const GROUP_NAME = /^\w[\w.-]{0,63}$/;

/** @throws DaemonError DAEMON_BAD_REQUEST if a named host cannot be approved, in which case no host is approved */
export function planApproval({ hosts: names, isAll, group }: ApprovalRequest, all: readonly KnownHost[]): ApprovalPlan {
  if (group !== undefined && !GROUP_NAME.test(group))
    throw new DaemonError(
      'DAEMON_BAD_REQUEST',
      'a group name must consist of up to 64 letters, digits, dots, hyphens and underscores',
    );
  const hosts = all.filter(({ state }) => state !== 'removed');
  const chosen = isAll
    ? hosts.filter(({ state }) => state === 'waiting')
    : [...new Set(names.map((name) => findHost(name, hosts, rankForApproval)))];
  const approvals: Approval[] = [];
  const skipped: ApprovalPlan['skipped'][number][] = [];
  for (const host of chosen) {
    const namesakes = namesakesOf(host, hosts);
    const predecessor = findPredecessor(host, all);
    const reason =
      findApprovalBlocker(host, namesakes, chosen) ?? (isAll ? findAddressMismatch(host, predecessor) : undefined);
    if (reason === undefined) {
      const replaces = namesakes.filter((other) => !isInService(other));
      const own = host.approvedAtMs === undefined ? null : host.group;
      approvals.push({ host, group: group ?? own ?? predecessor?.group ?? DEFAULT_GROUP, replaces });
    } else if (isAll) skipped.push({ host, reason });
    else throw new DaemonError('DAEMON_BAD_REQUEST', `cannot approve ${host.name} (${host.peer}): ${reason}`);
  }
  const replaced = new Set(approvals.flatMap(({ replaces }) => replaces));
  return { approvals, skipped: skipped.filter(({ host }) => !replaced.has(host)) };
}

/**
 * Finds a host by name or peer ID. Zones and addresses are not matched, because a host can claim any zone or address.
 * @throws DaemonError DAEMON_BAD_REQUEST unless exactly one of the matching hosts has the lowest rank
 */
export function findHost(text: string, hosts: readonly KnownHost[], rankOf: (host: KnownHost) => number): KnownHost {
  const members = hosts.map((host) => ({
    peer: host.peer,
    host: host.name,
    addresses: [],
    rank: rankOf(host),
    isRemoved: host.state === 'removed',
    description: `${host.state}, ${host.isConnected ? 'connected' : 'offline'}, joined from ${host.address || '?'}`,
  }));
  const peer = findMember(text, members);
  return hosts.find((host) => host.peer === peer) as KnownHost;
}

/**
 * Ranks hosts that share a name, most preferred first. Connected nodes come first. Among offline nodes, the operator
 * most likely means the one awaiting approval. Seeders come last because they need no approval.
 */
function rankForApproval({ role, isConnected, state }: KnownHost): number {
  const preferences = [
    role === 'node' && isConnected && state === 'approved',
    role === 'node' && isConnected,
    role === 'node' && state === 'waiting',
    role === 'node' && state === 'approved',
    isConnected,
    true,
  ];
  return preferences.indexOf(true);
}

/**
 * Returns the other hosts with the same name and role. Returns none for a node that shares its name with a connected
 * seeder, because several nodes can run on a seeder's machine, for example in a trial, and must not replace each other.
 */
function namesakesOf(host: KnownHost, hosts: readonly KnownHost[]): readonly KnownHost[] {
  const others = hosts.filter((other) => other !== host && isSameHostName(other.name, host.name));
  if (host.role === 'node' && others.some(({ role, isConnected }) => role === 'seeder' && isConnected)) return [];
  return others.filter(({ role }) => role === host.role);
}

/**
 * Returns the most recently approved certificate with this host name, even if it was removed. A host inherits its
 * predecessor's group, so that a dedicated host stays dedicated.
 */
function findPredecessor(host: KnownHost, all: readonly KnownHost[]): KnownHost | undefined {
  const earlier = namesakesOf(host, all).filter((other) => other.group !== null && !isInService(other));
  return earlier.toSorted((a, b) => (b.approvedAtMs ?? 0) - (a.approvedAtMs ?? 0))[0];
}

/**
 * Returns a reason to skip the host if its address differs from its predecessor's. A reinstalled host usually keeps its
 * address, so a different address may mean that another machine claimed the name while the real host was rebooting.
 */
function findAddressMismatch(host: KnownHost, predecessor: KnownHost | undefined): string | undefined {
  if (!predecessor || predecessor.address === host.address) return undefined;
  const addresses = `it joined from ${host.address}, but the previous host with this name joined from ${predecessor.address}`;
  return `${addresses}. If it replaces that host, approve it by name`;
}

function findApprovalBlocker(
  host: KnownHost,
  namesakes: readonly KnownHost[],
  chosen: readonly KnownHost[],
): string | undefined {
  if (host.state === 'banned') return 'it is banned';
  if (isInService(host)) return undefined;
  if (namesakes.some(isInService)) return 'an approved host with the same name is connected. Remove one of the two';
  const hasRival = namesakes.some((other) => chosen.includes(other) && (other.isConnected || !host.isConnected));
  return hasRival ? 'several hosts have this name. Approve one of them by peer ID' : undefined;
}

function isInService({ isConnected, state }: KnownHost): boolean {
  return isConnected && state === 'approved';
}
