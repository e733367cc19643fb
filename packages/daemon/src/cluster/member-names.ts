import type { ListedHost } from '@quarry/summaries';
import { isSameName } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';

interface NamedMember {
  readonly peer: string;
  /** The host name. Undefined or empty if unknown. */
  readonly host?: string | undefined;
  readonly addresses: readonly string[];
}

interface KnownMember extends NamedMember {
  readonly zone?: string;
  /** If several hosts have the same name, the name resolves to the one with the lowest rank. Defaults to 0. */
  readonly rank?: number | undefined;
  readonly isRemoved?: boolean;
  /** Helps the operator tell apart hosts that have the same name. */
  readonly description?: string;
}

/** Minimum length of an abbreviated peer ID. Shorter input is too ambiguous, because all peer IDs share a prefix. */
const MIN_PEER_ID_LENGTH = 6;

/**
 * Finds the hosts that match an operator's input, which can be a name, a name and port, an address, a full or
 * abbreviated peer ID, or a zone. Every name returned by `hostNames` matches, even if `members` is a subset of the
 * hosts.
 */
export function matchMembers<Member extends KnownMember>(text: string, members: readonly Member[]): readonly Member[] {
  const exact = members.filter(({ peer }) => peer === text);
  if (exact.length > 0) return exact;
  const named = bestOfEachName(
    members.filter(({ host = '' }) => [host, withoutDnsDomain(host)].some((name) => isSameName(name, text))),
  );
  // Nova can show a fully qualified name for a host that knows only its short name.
  const namesakes = bestOfEachName(members.filter(({ host = '' }) => host !== '' && isSameHostName(host, text)));
  const strategies = [
    // The full name of a removed host is ambiguous if a current host has the short name.
    named.length > 0 && named.every(({ isRemoved }) => isRemoved)
      ? [...named, ...namesakes.filter(({ isRemoved }) => !isRemoved)]
      : named,
    members.filter(({ host, addresses }) => addresses.some((address) => `${host}:${portOf(address)}` === text)),
    members.filter(({ addresses }) => addresses.some((address) => hostOfAddress(address) === text)),
    members.filter(({ zone }) => zone !== undefined && isSameName(zone, text)),
    namesakes,
  ];
  const id = text.toLowerCase();
  const hasId = ({ peer }: Member): boolean => peer.toLowerCase().endsWith(id) || peer.toLowerCase().startsWith(id);
  const byId = text.length < MIN_PEER_ID_LENGTH ? [] : members.filter(hasId);
  // Always include matches by peer ID. A host chooses its own name and zone, and could otherwise use them to shadow
  // another host's ID.
  return [...new Set([...(strategies.find((matches) => matches.length > 0) ?? []), ...byId])];
}

/** Compares host names case-insensitively, as DNS does. An unqualified name matches the same name in any domain. */
export function isSameHostName(one: string, other: string): boolean {
  const first = one.toLowerCase();
  const second = other.toLowerCase();
  return first === second || withoutDnsDomain(first) === second || first === withoutDnsDomain(second);
}

function bestOfEachName<Member extends KnownMember>(members: readonly Member[]): readonly Member[] {
  const isBefore = (one: Member, other: Member): boolean =>
    isSameHostName(one.host ?? '', other.host ?? '') && (one.rank ?? 0) < (other.rank ?? 0);
  return members.filter((member) => !members.some((other) => isBefore(other, member)));
}

/**
 * Ranks hosts that share a name, lowest first: connected hosts before disconnected ones, then approved hosts before
 * others.
 */
export function rankOfHost({ isConnected, state }: Pick<ListedHost, 'isConnected' | 'state'>): number {
  const order = ['approved', 'waiting', 'banned', 'removed'];
  return order.indexOf(state) + (isConnected ? 0 : order.length);
}

/**
 * Returns the peer ID of the single host that matches `text`.
 * @throws DaemonError DAEMON_BAD_REQUEST if no host or more than one host matches
 */
export function findMember<Member extends KnownMember>(text: string, members: readonly Member[]): Member['peer'] {
  const found = matchMembers(text, members);
  const [only] = found;
  if (only && found.length === 1) return only.peer;
  const names = hostNames(members);
  const lines = found.map(({ peer, description = '' }) => `${peer}  ${names.get(peer)}  ${description}`.trimEnd());
  throw new DaemonError(
    'DAEMON_BAD_REQUEST',
    only
      ? `${found.length} hosts match ${JSON.stringify(text)}. Specify one by its peer ID`
      : `no host in this cluster matches ${JSON.stringify(text)}. Specify a host name or peer ID`,
    { details: { host: text, lines } },
  );
}

/**
 * Strips a host's IP addresses, which are self-reported and can be forged. Use this before resolving a name to a host
 * that will then receive a secret.
 */
export function withoutIpAddresses<Member extends NamedMember>(member: Member): Member {
  return { ...member, addresses: member.addresses.map((address) => `///tcp/${portOf(address)}`) };
}

/**
 * Returns a display name for each host, indexed by peer ID. This is normally the host name. Hosts with a duplicate name
 * (cloned VMs) or no name are shown by address, and multiple daemons on one host by name and port. The display name is
 * empty if none of these is known.
 */
export function hostNames(members: readonly NamedMember[]): ReadonlyMap<string, string> {
  const count = new Map<string, number>();
  for (const { host = '', addresses } of members)
    for (const name of new Set([host, displayHost(addresses)])) count.set(name, (count.get(name) ?? 0) + 1);
  return new Map(
    members.map(({ peer, host = '', addresses }) => {
      const address = displayHost(addresses);
      const unique = [host, address].find((name) => name !== '' && count.get(name) === 1);
      const port = portOf(addresses[0] ?? '');
      return [peer, unique ?? (host !== '' && port !== undefined ? `${host}:${port}` : host || address)];
    }),
  );
}

/** Extracts the host from a multiaddr: `/ip4/10.0.0.7/tcp/4747/p2p/…` → `10.0.0.7`. Empty for any other text. */
export function hostOfAddress(multiaddr: string): string {
  return multiaddr.split('/')[2] ?? '';
}

/** Strips the DNS domain from a host name. IP addresses and names with a port are returned unchanged. */
function withoutDnsDomain(name: string): string {
  return /^[\d.]+$|:/.test(name) ? name : name.replace(/[.].*/, '');
}

function portOf(multiaddr: string): string | undefined {
  return multiaddr.split('/')[4];
}

/** Returns the first non-loopback address, or an empty string if there is none. */
function displayHost(addresses: readonly string[]): string {
  return addresses.map(hostOfAddress).find((host) => !/^(127\..*|::1|)$/.test(host)) ?? '';
}
