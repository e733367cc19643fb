import type { PackId, PackCache } from '@quarry/content';
import type { SendUpdate } from '../service.ts';
import { needsUpdate, messageOfNeeds, NO_NEEDS } from './pack-needs.ts';
import type { PackNeeds } from './pack-needs.ts';
import { MAX_ITEMS } from './segment-messages.ts';
import type { PackHolding, PackNeed, SegmentUpdate, StreamEnd, StreamProgress } from './segment-messages.ts';
import { holdingOf } from './segment-sets.ts';

/** Collects changes to report to the tracker, and sends them at the end of the current task. */
export interface Reporter {
  ended(end: StreamEnd): void;
  /** Signals that a pack's holdings or needs may have changed. Only actual changes are sent to the tracker. */
  changed(pack: PackId): void;
  /** Resends a pack's needs even if they are unchanged, so that the tracker retries all sources. */
  repeatNeeds(pack: PackId): void;
  /** Schedules a call to `review`, and reports the resulting changes. */
  reviewSoon(): void;
  reportProgress(): void;
  /**
   * Sends all holdings and stream progress to a new tracker. The caller must also call `changed` for each pack that it
   * needs.
   */
  reportAll(): void;
}

interface ReporterDeps {
  readonly cache: Pick<PackCache, 'inventory' | 'present'>;
  /**
   * Called before each update with the packs that have changed. Changes that it reports are included in the same
   * update.
   */
  readonly review: (changed: ReadonlySet<PackId>) => void;
  readonly needsOf: (pack: PackId) => PackNeeds;
  readonly progress: () => readonly StreamProgress[];
  readonly send: SendUpdate<SegmentUpdate>;
}

export function createReporter(deps: ReporterDeps): Reporter {
  const { cache } = deps;
  /** This host's holdings and needs as last reported to the tracker. */
  const knownHoldings = new Map<PackId, Omit<PackHolding, 'pack'>>();
  const knownNeeds = new Map<PackId, PackNeeds>();
  const changed = new Set<PackId>();
  const repeated = new Set<PackId>();
  const ended: StreamEnd[] = [];
  let isDue = false;
  let isProgressDue = false;

  /**
   * Mirrors the tracker, which removes a need once the segment is complete or its stream has ended without an error.
   */
  const forgetNeeds = (pack: PackId, met: readonly number[]): void => {
    const known = knownNeeds.get(pack);
    if (known)
      knownNeeds.set(pack, { ...known, segments: known.segments.filter((each) => !met.includes(each.segment)) });
  };
  const newHolding = (pack: PackId): PackHolding[] => {
    const holding = holdingOf(pack, cache.present(pack));
    const { whole = [], partial = [] } = knownHoldings.get(pack) ?? {};
    if (holding.whole.length + holding.partial.length > 0) knownHoldings.set(pack, holding);
    else knownHoldings.delete(pack);
    if (String(whole) === String(holding.whole) && String(partial) === String(holding.partial)) return [];
    forgetNeeds(pack, holding.whole);
    return [holding];
  };
  const newNeeds = (pack: PackId): PackNeed[] => {
    const needs = deps.needsOf(pack);
    const isSent = repeated.delete(pack) || needsUpdate(knownNeeds.get(pack) ?? NO_NEEDS, needs);
    if (needs.segments.length === 0) knownNeeds.delete(pack);
    else if (isSent) knownNeeds.set(pack, needs);
    return isSent ? [messageOfNeeds(pack, needs)] : [];
  };
  const isStillUrgent = ({ pack, segment }: StreamEnd): boolean =>
    knownNeeds.get(pack)?.segments.some((each) => each.segment === segment && each.position !== undefined) === true;
  const flush = (): void => {
    deps.review(changed);
    const packs = [...changed];
    changed.clear();
    isDue = false;
    const holdings = packs.flatMap(newHolding);
    const needs = packs.flatMap(newNeeds);
    const ends = ended.splice(0);
    const progress = isProgressDue ? deps.progress() : [];
    isProgressDue = false;
    const isUrgent = needs.some(({ urgent }) => urgent.length > 0) || ends.some(isStillUrgent);
    const count = Math.max(ends.length, holdings.length, needs.length, progress.length);
    for (let at = 0; at < count; at += MAX_ITEMS) {
      const page = <T>(items: readonly T[]): T[] => items.slice(at, at + MAX_ITEMS);
      const isLast = at + MAX_ITEMS >= count;
      const update = { ended: page(ends), holdings: page(holdings), needs: page(needs) };
      deps.send({ ...update, progress: isLast ? progress : [] }, { isUrgent });
    }
  };
  const reviewSoon = (): void => {
    if (!isDue) queueMicrotask(flush);
    isDue = true;
  };
  const noteChange = (pack: PackId): void => {
    changed.add(pack);
    reviewSoon();
  };
  const reportProgress = (): void => {
    isProgressDue = true;
    reviewSoon();
  };

  return {
    ended(end) {
      const { pack, segment, outcome } = end;
      ended.push(end);
      noteChange(pack);
      if (outcome === 'whole' || outcome === 'partial' || outcome === 'dropped') forgetNeeds(pack, [segment]);
      if (outcome !== 'whole') return;
      // The end report already tells the tracker that this segment is complete.
      const { whole = [], partial = [] } = knownHoldings.get(pack) ?? {};
      knownHoldings.set(pack, {
        whole: [...new Set([...whole, segment])].sort((a, b) => a - b),
        partial: partial.filter((other) => other !== segment),
      });
    },
    changed: noteChange,
    repeatNeeds(pack) {
      repeated.add(pack);
      noteChange(pack);
    },
    reviewSoon,
    reportProgress,
    reportAll() {
      knownHoldings.clear();
      knownNeeds.clear();
      for (const { pack } of cache.inventory({ skipsEmpty: true })) changed.add(pack);
      reportProgress();
    },
  };
}
