import type { Role } from '../members/member.ts';
import type { TrackerClient } from '../service.ts';
import { isSameLimit } from './quota-messages.ts';
import type { OriginLimit } from './quota-messages.ts';

/** Chooses between this host's limit and that of a trusted tracker. */
export interface LimitChoice {
  /** The limit that applies now. */
  current(): OriginLimit;
  /** See `QuotaClient.ownLimit`. */
  readonly own: () => OriginLimit;
  set(limit: OriginLimit): void;
  /** Handles the limit in a notice. */
  learn(limit: OriginLimit): void;
  /** The number of hosts that share the limit. An untrusted tracker could invent members, or hide them. */
  members(): number;
}

export function createLimitChoice(client: TrackerClient, role: Role, configured: OriginLimit): LimitChoice {
  let own = configured;
  let learned: OriginLimit | undefined;
  let trustedMembers = 0;
  const isOwnTracker = (): boolean => client.current()?.peer === client.self;
  const isSeederTracker = (): boolean => client.current()?.isTrusted === true && !isOwnTracker();
  return {
    current: () => (role === 'seeder' && isOwnTracker() ? own : (learned ?? own)),
    own: () => (role === 'seeder' ? own : (learned ?? own)),
    set(limit) {
      if (!isSameLimit(limit, own) && !isSeederTracker()) learned = undefined;
      own = limit;
    },
    learn(limit) {
      if (isSeederTracker()) learned = limit;
    },
    members() {
      if (isSeederTracker()) trustedMembers = client.members().size;
      return 1 + (trustedMembers || client.members().size);
    },
  };
}
