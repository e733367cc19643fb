import type { ListedHost } from '@quarry/summaries';
import { isSameName } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';

interface NamedMember {
  readonly peer: string;
  /** Name of the host. Undefined or empty: unknown. */
  readonly host?: string | undefined;
  readonly addresses: readonly string[];
}

interface KnownMember extends NamedMember {
  readonly zone?: string;
  /** A name with several certificates means the one with the lowest rank. Default: 0. */
  readonly rank?: number | undefined;
  /** Helps an operator to choose among hosts with the same name. */
  readonly description?: string;
}

/** Minimum length of a shortened peer id. All peer ids begin alike. */
const LEAST_LETTERS = 6;

/**
 * Finds the hosts that an operator can mean: by name, name and port, address, peer id or a part of it, or zone. All
 * names of `hostNames` fit, also if `members` are only some of the hosts.
 */
function matchMembers<Member extends KnownMember>(text: string, members: readonly Member[]): readonly Member[] {
  const exact = members.filter(({ peer }) => peer === text);
  if (exact.length > 0) return exact;
  const ways = [
    bestOfEachName(
      members.filter(({ host = '' }) => [host, withoutScope(host)].some((name) => isSameName(name, text))),
    ),
    members.filter(({ host, addresses }) => addresses.some((address) => `${host}:${portOf(address)}` === text)),
    members.filter(({ addresses }) => addresses.some((address) => hostOfAddress(address) === text)),
    members.filter(({ zone }) => zone !== undefined && isSameName(zone, text)),
  ];
  const byId =
    text.length < LEAST_LETTERS ? [] : members.filter(({ peer }) => peer.endsWith(text) || peer.startsWith(text));
  // A host chooses its name and its zone, so neither may hide the id of another host.
  return [...new Set([...(ways.find((way) => way.length > 0) ?? []), ...byId])];
}

/** Host names ignore case, as in DNS. A name without a domain equals that name with any domain. */
export function isSameHostName(one: string, other: string): boolean {
  const first = one.toLowerCase();
  const second = other.toLowerCase();
  return first === second || withoutScope(first) === second || first === withoutScope(second);
}

function bestOfEachName<Member extends KnownMember>(members: readonly Member[]): readonly Member[] {
  const isBefore = (one: Member, other: Member): boolean =>
    isSameHostName(one.host ?? '', other.host ?? '') && (one.rank ?? 0) < (other.rank ?? 0);
  return members.filter((member) => !members.some((other) => isBefore(other, member)));
}

/** A name means the connected host. If that does not decide, it means the approved one. */
export function rankOfHost({ isConnected, state }: Pick<ListedHost, 'isConnected' | 'state'>): number {
  const order = ['approved', 'waiting', 'banned', 'removed'];
  return order.indexOf(state) + (isConnected ? 0 : order.length);
}

/**
 * Returns the peer id of the one host that fits.
 * @throws DaemonError DAEMON_BAD_REQUEST if no host fits, or several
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
      ? `${found.length} hosts fit ${JSON.stringify(text)}. Use the peer id of one`
      : `no host of this cluster fits ${JSON.stringify(text)}. Use its name or its peer id`,
    { details: { host: text, lines } },
  );
}

/** Removes the IP addresses of a host, because it can claim any. Use it before a name gives the host a secret. */
export function withoutIpAddresses<Member extends NamedMember>(member: Member): Member {
  return { ...member, addresses: member.addresses.map((address) => `///tcp/${portOf(address)}`) };
}

/**
 * Names of hosts for people, by peer id: the host name. Hosts with the same name (copies of one virtual machine) or
 * without a name have their address instead, and several daemons on one host have the name with their port. Empty if
 * everything is unknown.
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

/** `/ip4/10.0.0.7/tcp/4747/p2p/…` → `10.0.0.7`. Empty if the text is not such an address. */
export function hostOfAddress(multiaddr: string): string {
  return multiaddr.split('/')[2] ?? '';
}

/** An IP address, and a name with a port, stay as they are. */
function withoutScope(name: string): string {
  return /^[\d.]+$|:/.test(name) ? name : name.replace(/[.].*/, '');
}

function portOf(multiaddr: string): string | undefined {
  return multiaddr.split('/')[4];
}

/** The first address that is not a loopback address. Empty if there is none. */
function displayHost(addresses: readonly string[]): string {
  return addresses.map(hostOfAddress).find((host) => !/^(127\..*|::1|)$/.test(host)) ?? '';
}
