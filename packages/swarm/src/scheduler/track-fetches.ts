import { beginComparing } from './compare-sources.ts';
import type { FetchEvent, GivenPiece } from './fetch-events.ts';
import { createLeaseState } from './lease-turns.ts';
import { forgetPack } from './peer-credit.ts';
import { bitCount, countMasked, emptyMasks } from './piece-masks.ts';
import type { FetchState, PackState, SchedulerState } from './scheduler-state.ts';
import { breakOff, breakOffRun } from './watch-flights.ts';
import { WantedPack } from './wanted-pack.ts';

const MAX_MISSING_NAMED = 16;

/** Adds a fetch. Fetches share packs, so a piece that several of them want is requested once. */
export function startFetch(state: SchedulerState, event: FetchEvent & { readonly kind: 'fetch' }): void {
  const fetch: FetchState = {
    fetch: event.fetch,
    giveUpMs: event.giveUpMs,
    needs: new Map(),
    wants: event.wants,
    missingChunks: 0,
    progressAtMs: state.nowMs,
  };
  if (state.fetches.size === 0) beginComparing(state);
  state.fetches.set(fetch.fetch, fetch);
  state.giveUpAtMs = Math.min(state.giveUpAtMs, state.nowMs + fetch.giveUpMs);
  for (const want of event.wants) {
    const pack = packFor(state, want.descriptor);
    const { wanted } = pack;
    const need = fetch.needs.get(wanted) ?? emptyMasks(want.need.length);
    for (let piece = 0; piece < need.length; piece += 1) {
      wanted.have[piece] = (wanted.have[piece] ?? 0) | (want.have[piece] ?? 0);
      const missing = (want.need[piece] ?? 0) & ~(wanted.have[piece] ?? 0);
      need[piece] = (need[piece] ?? 0) | missing;
      if (missing !== 0) wanted.setNeed(piece, (wanted.need[piece] ?? 0) | missing);
    }
    fetch.needs.set(wanted, need);
    pack.fetches.add(fetch);
    pack.changedAtMs = state.nowMs;
    refreshCover(pack);
  }
  for (const need of fetch.needs.values()) fetch.missingChunks += countMasked(need);
  if (fetch.missingChunks === 0) finish(state, fetch);
}

/** Removes a fetch, and cancels what no other fetch needs. Pieces that have arrived are still written. */
export function endFetch(state: SchedulerState, fetch: FetchState): void {
  state.fetches.delete(fetch.fetch);
  if (state.fetches.size === 0) for (const { seeder } of state.peers.values()) seeder.fruitlessSinceMs = undefined;
  for (const wanted of fetch.needs.keys()) {
    const pack = state.packs.get(wanted.descriptor.id);
    if (!pack) continue;
    pack.fetches.delete(fetch);
    for (let piece = 0; piece < wanted.need.length; piece += 1) {
      let need = 0;
      for (const other of pack.fetches) need |= other.needs.get(wanted)?.[piece] ?? 0;
      if (need !== wanted.need[piece]) wanted.setNeed(piece, need);
    }
    refreshCover(pack);
    cancelNeedless(state, wanted);
    forgetIfIdle(state, pack);
  }
}

/** Forgets a pack unless some of it is still being written. Otherwise a new fetch would request that again. */
export function forgetIfIdle(state: SchedulerState, pack: PackState): void {
  if (pack.fetches.size > 0) return;
  for (const flight of state.flights.all.values()) if (flight.pack === pack.wanted) return;
  forgetPack(state, pack.wanted.descriptor.id);
}

export function becomePresent(state: SchedulerState, event: GivenPiece): void {
  const pack = state.packs.get(event.pack);
  if (!pack) return;
  const { wanted } = pack;
  const { piece, mask } = event;
  wanted.have[piece] = (wanted.have[piece] ?? 0) | mask;
  pack.changedAtMs = state.nowMs;
  if (((wanted.need[piece] ?? 0) & mask) === 0) return;
  wanted.setNeed(piece, (wanted.need[piece] ?? 0) & ~mask);
  pack.progressAtMs = state.nowMs;
  cancelNeedless(state, wanted);
  for (const fetch of pack.fetches) {
    const need = fetch.needs.get(wanted);
    const got = (need?.[piece] ?? 0) & mask;
    if (!need || got === 0) continue;
    need[piece] = (need[piece] ?? 0) & ~got;
    fetch.missingChunks -= bitCount(got);
    fetch.progressAtMs = state.nowMs;
  }
  // Finish fetches last, because `finish` computes what the other fetches still need.
  for (const fetch of pack.fetches) if (fetch.missingChunks === 0) finish(state, fetch);
}

/** Fails fetches without progress. Received data and announcements of holders count as progress. */
export function giveUpFetches(state: SchedulerState): void {
  if (state.nowMs < state.giveUpAtMs) return;
  for (const fetch of state.fetches.values()) {
    if (state.nowMs < giveUpAtMs(state, fetch)) continue;
    const missing: GivenPiece[] = [];
    for (const [wanted, need] of fetch.needs) {
      for (const [piece, mask] of need.entries()) {
        if (mask !== 0 && missing.length < MAX_MISSING_NAMED) missing.push({ pack: wanted.descriptor.id, piece, mask });
      }
    }
    state.actions.push({ kind: 'noSource', fetch: fetch.fetch, missingChunks: fetch.missingChunks, missing });
    endFetch(state, fetch);
  }
  state.giveUpAtMs = Infinity;
  for (const fetch of state.fetches.values()) {
    state.giveUpAtMs = Math.min(state.giveUpAtMs, giveUpAtMs(state, fetch));
  }
}

function giveUpAtMs(state: SchedulerState, fetch: FetchState): number {
  let progressAtMs = fetch.progressAtMs;
  let unmet = 0;
  for (const wanted of fetch.needs.keys()) {
    progressAtMs = Math.max(progressAtMs, state.packs.get(wanted.descriptor.id)?.progressAtMs ?? 0);
    unmet += wanted.unmet;
  }
  const dueAtMs = progressAtMs + fetch.giveUpMs;
  if (unmet === 0) return dueAtMs;
  // A seeder may still be sending the missing chunks. Answers to later asks do not count: a seeder that refuses again
  // and again, or serves other fetches, must not keep this one waiting for ever.
  for (const { seeder } of state.seeders)
    for (const { askedAtMs, progressAtMs: movedAtMs } of seeder.answered)
      if (askedAtMs < dueAtMs) progressAtMs = Math.max(progressAtMs, movedAtMs);
  return progressAtMs + fetch.giveUpMs;
}

function finish(state: SchedulerState, fetch: FetchState): void {
  state.actions.push({ kind: 'done', fetch: fetch.fetch });
  endFetch(state, fetch);
}

/** The state of a pack. Created when the first fetch wants it. */
export function packFor(state: SchedulerState, descriptor: WantedPack['descriptor']): PackState {
  const known = state.packs.get(descriptor.id);
  if (known) return known;
  const pack: PackState = {
    wanted: new WantedPack(descriptor, state.totals),
    crossing: undefined,
    fetches: new Set(),
    lease: createLeaseState(descriptor, state.self, state.options.leaseRunBytes),
    progressAtMs: state.nowMs,
    changedAtMs: state.nowMs,
    hasGift: false,
  };
  state.packs.set(descriptor.id, pack);
  return pack;
}

function refreshCover(pack: PackState): void {
  const { wanted } = pack;
  wanted.cover = undefined;
  for (const fetch of pack.fetches) {
    for (const want of fetch.wants) {
      if (want.descriptor.id !== wanted.descriptor.id || !want.cover) continue;
      wanted.cover ??= emptyMasks(wanted.need.length);
      for (const [piece, mask] of want.cover.entries()) wanted.cover[piece] = (wanted.cover[piece] ?? 0) | mask;
    }
  }
}

function cancelNeedless(state: SchedulerState, wanted: WantedPack): void {
  for (const flight of state.flights.all.values()) {
    if (flight.pack !== wanted || flight.isLanding) continue;
    if ((flight.mask & (wanted.need[flight.piece] ?? 0)) === 0) breakOff(state, flight);
  }
  for (const run of state.flights.runs.values()) {
    const isNeeded = [...run.left.values()].some(({ piece, mask }) => (mask & (wanted.need[piece] ?? 0)) !== 0);
    if (run.pack === wanted && !isNeeded) breakOffRun(state, run);
  }
}
