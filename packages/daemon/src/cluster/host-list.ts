/**
 * The host list, which combines the entries signed by seeders with the certificates presented by connected hosts. A
 * join token admits a host to the cluster, but the host can store other hosts' private images only after an operator
 * has approved it into a group.
 */
import type { ListedHost } from '@quarry/summaries';
import type { PeerId } from '@quarry/content';
import type { CertifiedFacts } from '@quarry/network';
import { DEFAULT_GROUP } from '@quarry/pins';
import type { HostGroups } from '@quarry/pins';
import type { HostEntry, Member } from '@quarry/tracker';
import type { HostTable } from './host-table.ts';

export interface KnownHost extends HostEntry, Pick<ListedHost, 'state' | 'group' | 'isConnected'> {
  /** When an operator last approved this host, in Unix milliseconds. */
  readonly approvedAtMs?: number | undefined;
}

export interface HostList extends HostGroups {
  /** One entry per host certificate, including revoked ones. */
  all(): readonly KnownHost[];
  find(peer: string): KnownHost | undefined;
}

export interface HostListDeps {
  readonly table: Pick<HostTable, 'entries' | 'approvals' | 'removed'>;
  readonly self: Pick<Member, 'peer' | 'host' | 'zone' | 'version'>;
  /** The other hosts that are connected to the tracker. */
  readonly members: () => ReadonlyMap<string, HostListDeps['self']>;
  /** The persisted member list. It can include a host that left before a seeder signed its entry. */
  readonly roster: () => ReadonlyMap<string, Pick<Member, 'peer' | 'host' | 'zone' | 'version' | 'role'>>;
  /** See `Network.certificateOf`. */
  readonly certificateOf: (peer: PeerId) => CertifiedFacts | undefined;
  readonly isBanned: (peer: string) => boolean;
}

export function createHostList({ table, self, members, roster, certificateOf, isBanned }: HostListDeps): HostList {
  const findEntry = (peer: PeerId): HostEntry | undefined => {
    const signed = table.entries.get(peer);
    if (signed) return signed;
    const shown = certificateOf(peer);
    const saved = roster().get(peer);
    const unsigned = { peer, address: '', version: saved?.version ?? '' };
    if (shown) return { ...shown, ...unsigned, hasClusterKey: !shown.isFromToken };
    return saved && { ...saved, ...unsigned, name: saved.host, hasClusterKey: saved.role === 'seeder' };
  };
  const stateOf = ({ peer, hasClusterKey }: HostEntry, name: string): KnownHost['state'] => {
    if (table.removed.has(peer)) return 'removed';
    if (isBanned(peer)) return 'banned';
    return hasClusterKey || table.approvals.get(peer)?.name === name ? 'approved' : 'waiting';
  };
  const find = (id: string): KnownHost | undefined => {
    const entry = findEntry(id as PeerId);
    if (!entry) return undefined;
    const { peer, role, hasClusterKey, address } = entry;
    const member = peer === self.peer ? self : members().get(peer);
    // Prefer the name that a connected host reports, because a renamed host may still present its previous certificate.
    const { host: name, zone, version } = member ?? { ...entry, host: entry.name };
    const state = stateOf(entry, name);
    const { group = hasClusterKey ? DEFAULT_GROUP : null, issuedAtMs: approvedAtMs } = table.approvals.get(peer) ?? {};
    const isConnected = member !== undefined && (state === 'approved' || state === 'waiting');
    return { peer, name, role, zone, state, group, approvedAtMs, hasClusterKey, address, version, isConnected };
  };
  const all = (): KnownHost[] => {
    const peers = new Set([self.peer, ...table.entries.keys(), ...members().keys(), ...roster().keys()]);
    return [...peers].flatMap((peer) => find(peer) ?? []);
  };
  return {
    find,
    all,
    groupOf(peer) {
      const host = find(peer);
      return host?.state === 'approved' ? (host.group ?? undefined) : undefined;
    },
    lastGroupOf: (peer) => find(peer)?.group ?? undefined,
    allGroups: () => new Set(all().flatMap(({ role, group }) => (role === 'node' && group) || [])),
  };
}
