import { createAlarm } from '@quarry/runtime';
import type { Tracker, TrackerService } from '../service.ts';
import { quotaChannel } from './quota-messages.ts';
import type { OriginLimit, QuotaUpdate } from './quota-messages.ts';
import { createQuotaTable } from './quota-table.ts';

export interface QuotaService {
  /**
   * The number of hosts that are reading or waiting, their running reads, and the fraction of the limit (0 to 1) that
   * this tracker can grant.
   */
  status(): { readonly hosts: number; readonly reads: number; readonly share: number };
}

/** Registers the quota service. `limit` returns the limit to grant from: pass `QuotaClient.limit`. */
export function serveQuota(tracker: Tracker, options: { readonly limit: () => OriginLimit }): QuotaService {
  return tracker.serve(quotaChannel, (context): TrackerService<QuotaUpdate> & QuotaService => {
    const { clock, sessions } = context;
    const table = createQuotaTable();
    const alarm = createAlarm(clock, () => tick(clock.now()));
    const tick = (nowMs: number): void => {
      const state = { nowMs, limit: options.limit(), share: context.share(), connectedHosts: sessions.size };
      const { notices, wakeAtMs } = table.decide(state);
      for (const [peer, notice] of notices) context.send(peer, notice);
      alarm.set(wakeAtMs);
    };
    return {
      update: (session, update) => table.update(session, update, clock.now()),
      leave: ({ peer }) => table.leave(peer, clock.now()),
      tick,
      status: () => ({ ...table.counts(), share: context.share() }),
    };
  });
}
