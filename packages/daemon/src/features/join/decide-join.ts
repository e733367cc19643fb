/**
 * Decides, without side effects, whether a node with a valid token is issued a certificate. Joining with a token never
 * revokes another certificate.
 */
import type { JoinRefusal } from '@quarry/network';
import { MAX_CERTIFICATES } from '@quarry/tracker';
import type { KnownHost } from '../../cluster/host-list.ts';
import { isSameHostName } from '../../cluster/member-names.ts';

export const MAX_UNAPPROVED_HOSTS = 2048;

export interface JoiningHost {
  readonly peer: string;
  readonly name: string;
  /** Whether the request originates from the given seeder's machine. */
  readonly isOnSeederMachine: (seeder: KnownHost) => boolean;
}

/** Returns the reason for rejecting the node, or undefined if it can be issued a certificate. */
export function findJoinRefusal(
  { peer, name, isOnSeederMachine }: JoiningHost,
  hosts: readonly KnownHost[],
): JoinRefusal | undefined {
  const own = hosts.find((host) => host.peer === peer);
  if (own?.name === name) return undefined;
  const rivals = hosts.filter((host) => host.isConnected && host !== own && isSameHostName(host.name, name));
  // Nodes that run on a seeder's machine share its host name.
  if (rivals.length > 0 && !rivals.some((host) => host.role === 'seeder' && isOnSeederMachine(host)))
    return 'name-taken';
  const waiting = hosts.filter(({ state }) => state === 'waiting').length;
  return !own && (waiting >= MAX_UNAPPROVED_HOSTS || hosts.length >= MAX_CERTIFICATES) ? 'too-many' : undefined;
}
