/** Decides whether a node with a valid token gets a certificate. A token never ends another certificate. Pure. */
import type { JoinRefusal } from '@quarry/network';
import { MAX_CERTIFICATES } from '@quarry/tracker';
import type { KnownHost } from '../../cluster/host-list.ts';
import { isSameHostName } from '../../cluster/member-names.ts';

export const MAX_UNAPPROVED_HOSTS = 2048;

export interface JoiningHost {
  readonly peer: string;
  readonly name: string;
  /** Whether the request comes from the machine of this seeder. */
  readonly isBeside: (seeder: KnownHost) => boolean;
}

/** Undefined: the node gets its certificate. */
export function findJoinRefusal(
  { peer, name, isBeside }: JoiningHost,
  hosts: readonly KnownHost[],
): JoinRefusal | undefined {
  const own = hosts.find((host) => host.peer === peer);
  if (own?.name === name) return undefined;
  const rivals = hosts.filter((host) => host.isConnected && host !== own && isSameHostName(host.name, name));
  // Nodes on the machine of a seeder have its name.
  if (rivals.length > 0 && !rivals.some((host) => host.role === 'seeder' && isBeside(host))) return 'name-taken';
  const waiting = hosts.filter(({ state }) => state === 'waiting').length;
  return !own && (waiting >= MAX_UNAPPROVED_HOSTS || hosts.length >= MAX_CERTIFICATES) ? 'too-many' : undefined;
}
