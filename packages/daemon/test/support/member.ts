import type { PeerId } from '@quarry/content';
import type { Member, Role } from '@quarry/tracker';

/** Returns a cluster member that uses a readable name as its peer ID. */
export function memberOf(name: string, zone = 'a', role: Role = 'node'): Member {
  const unknown = { host: '', addresses: [], dataAddresses: [] };
  return { peer: name as PeerId, zone, role, version: '0.1.0', ...unknown };
}
