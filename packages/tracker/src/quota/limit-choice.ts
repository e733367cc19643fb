import type { Role } from '../members/member.ts';
import type { TrackerClient } from '../service.ts';
import { isLimit, isSameLimit } from './quota-messages.ts';
import type { OriginLimit } from './quota-messages.ts';

/** Chooses between this host's own origin limit and the one signed by a seeder. */
export interface LimitChoice {
  /** The limit currently in effect. If this host is the tracker, it issues grants from this limit. */
  current(): OriginLimit;
  /** Sets this host's own limit. While no seeder is the tracker, a changed value overrides the signed limit. */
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
