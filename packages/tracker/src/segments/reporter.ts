import type { PackId, PackStore } from '@quarry/content';
import { MAX_ITEMS } from './segment-messages.ts';
import type { PackHolding, PackNeed, SegmentUpdate, StreamEnd, StreamProgress } from './segment-messages.ts';
import { holdingOf } from './segment-sets.ts';

/** Collects what the tracker must hear, and sends it at the end of the current task. */
export interface Reporter {
  ended(end: StreamEnd): void;
  holdingChanged(pack: PackId): void;
  needChanged(pack: PackId): void;
  reportProgress(): void;
  /** For a new tracker. The caller reports its needs. */
  reportAll(): void;
}

export function createReporter(deps: {
  readonly store: Pick<PackStore, 'inventory' | 'present'>;
  readonly needOf: (pack: PackId) => PackNeed;
  readonly progress: () => readonly StreamProgress[];
  readonly send: (update: SegmentUpdate) => void;
}): Reporter {
  const { store } = deps;
  /** The holdings of this host as the tracker knows them. */
  const reported = new Map<PackId, Omit<PackHolding, 'pack'>>();
  const [changedHoldings, changedNeeds] = [new Set<PackId>(), new Set<PackId>()];
  let ended: StreamEnd[] = [];
  let [isDue, isProgressDue] = [false, false];

  const changeOf = (pack: PackId): PackHolding[] => {
    const holding = holdingOf(pack, store.present(pack));
    const { whole = [], partial = [] } = reported.get(pack) ?? {};
    if (holding.whole.length + holding.partial.length > 0) reported.set(pack, holding);
    else reported.delete(pack);
    return String(whole) === String(holding.whole) && String(partial) === String(holding.partial) ? [] : [holding];
  };
  const flush = (): void => {
    const holdings = [...changedHoldings].flatMap(changeOf);
    const needs = [...changedNeeds].map(deps.needOf);
    const progress = isProgressDue ? deps.progress() : [];
    const ends = ended;
    changedHoldings.clear();
    changedNeeds.clear();
    [ended, isDue, isProgressDue] = [[], false, false];
    const count = Math.max(ends.length, holdings.length, needs.length, progress.length);
    for (let at = 0; at < count; at += MAX_ITEMS) {
      const page = <T>(items: readonly T[]): T[] => items.slice(at, at + MAX_ITEMS);
      const isLast = at + MAX_ITEMS >= count;
      deps.send({ ended: page(ends), holdings: page(holdings), needs: page(needs), progress: isLast ? progress : [] });
    }
  };
  const soon = (): void => {
    if (!isDue) queueMicrotask(flush);
    isDue = true;
  };
  return {
    ended(end) {
      ended.push(end);
      changedHoldings.add(end.pack);
      soon();
      if (end.outcome !== 'whole') return;
      // The end of the stream already tells the tracker of this segment.
      const { whole = [], partial = [] } = reported.get(end.pack) ?? {};
      reported.set(end.pack, {
        whole: [...new Set([...whole, end.segment])].sort((a, b) => a - b),
        partial: partial.filter((segment) => segment !== end.segment),
      });
    },
    holdingChanged: (pack) => (changedHoldings.add(pack), soon()),
    needChanged: (pack) => (changedNeeds.add(pack), soon()),
    reportProgress: () => ((isProgressDue = true), soon()),
    reportAll() {
      reported.clear();
      for (const { pack } of store.inventory()) changedHoldings.add(pack);
      isProgressDue = true;
      soon();
    },
  };
}
