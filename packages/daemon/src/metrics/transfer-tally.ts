import type { SourceKind } from '@quarry/content';
import type { RefusalReason, TransferEvent } from '@quarry/swarm';

/** Counts refusals and waits in plain numbers, because a call of prom-client for each piece is too slow. */
export function createTransferTally() {
  const refused = new Map<SourceKind, Map<RefusalReason, number>>();
  const tally = {
    hedgedPieces: 0,
    originWaitMs: 0,
    diskWaitMs: 0,
    observe: (event: TransferEvent): void => {
      if (event.kind === 'refused') {
        const reasons = refused.get(event.source) ?? new Map<RefusalReason, number>();
        refused.set(event.source, reasons);
        reasons.set(event.reason, (reasons.get(event.reason) ?? 0) + 1);
      } else if (event.kind === 'received') {
        if (event.isHedge) tally.hedgedPieces += 1;
        if (event.source === 'origin') tally.originWaitMs += event.waitedMs;
        tally.diskWaitMs += event.presentAtMs - event.verifiedAtMs;
      }
    },
    refusals: () =>
      [...refused].flatMap(([source, reasons]) => [...reasons].map(([reason, count]) => ({ source, reason, count }))),
  };
  return tally;
}
