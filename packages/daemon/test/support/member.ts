import type { PeerId } from '@quarry/content';
import type { Role, SwarmMember } from '@quarry/swarm';

/** A connected member whose peer id is a readable name. */
export function memberOf(name: string, zone = 'a', role: Role = 'node'): SwarmMember {
  return { peer: name as PeerId, zone, role, host: '', addresses: [], isConnected: true };
}
