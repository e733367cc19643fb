import type { Role } from '../members/member.ts';
import type { TrackerClient } from '../service.ts';
import { isLimit, isSameLimit } from './quota-messages.ts';
import type { OriginLimit } from './quota-messages.ts';

/** Chooses between this host's limit and the one that a seeder has signed. */
export interface LimitChoice {
  /** The limit that applies now. A tracker on this host grants it. */
  current(): OriginLimit;
  /** While no seeder is the tracker, a changed limit wins over the signed one. */
  setOwn(limit: OriginLimit): void;
  setSigned(limit: OriginLimit): void;
}

export function createLimitChoice(client: TrackerClient, role: Role, configured: OriginLimit): LimitChoice {
  let own = configured;
  let signed: OriginLimit | undefined;
  let isOverridden = false;
  const isOwnTracker = (): boolean => client.current()?.peer === client.self;
  const isSeederTracker = (): boolean => client.current()?.isTrusted === true && !isOwnTracker();
  return {
    current() {
      if (isSeederTracker()) isOverridden = false;
      const usesOwn = isOverridden || (role === 'seeder' && isOwnTracker() && isLimit(own));
      return usesOwn ? own : (signed ?? own);
    },
    setOwn(limit) {
      isOverridden ||= !isSameLimit(limit, own);
      own = limit;
    },
    setSigned(limit) {
      signed = limit;
      isOverridden = false;
    },
  };
}
