import { isFirstOfAll, isOurTurn, rankOf } from './lease-turns.ts';
import { watchFrom } from './scheduler-state.ts';
import type { PackState, SchedulerState } from './scheduler-state.ts';
import { isResponsive, seededMask } from './standing-asks.ts';
import type { OriginAllowance } from './fetch-events.ts';
import { breakOffRun } from './watch-flights.ts';

/** Pause after a check that found nothing to read. */
const REPLAN_PAUSE_MS = 10;
/**
 * Time until the wishes of all members are known, in multiples of the time that one announcement takes. Announcements
 * are slower when many nodes send them.
 */
const NEWS_TWICE = 2;

/**
 * Reads from the origin what no seeder can give and no peer has. Reads runs of consecutive pieces, because every read
 * costs the origin a fixed time. Rendezvous hashing decides who reads a run (lease-turns.ts). All nodes read in one
 * common order over all packs. A run begins only when fewer than `leaseFrontier` runs before it are still missing
 * everywhere. If all were read at once, each would arrive so slowly that nodes had nothing to exchange until the end
 * (prototype: 2.04 times the bound, and 1.09 with this limit).
 */
export function planLeases(state: SchedulerState): void {
  const { lease, options, nowMs, flights } = state;
  if (state.totals.unmet === 0 || flights.runs.size >= options.leaseReads) return;
  const mostReads = allowedReads(state);
  if (Math.max(lease.notBeforeMs, lease.replanNotBeforeMs) > nowMs) return;
  let unknownRuns = 0;
  for (const pack of inCommonOrder(state)) {
    const opening = openingOf(state, pack);
    if (opening === 'closed') continue;
    const { order, runs, runPieces } = pack.lease;
    for (const run of order) {
      const unknown = unknownPieces(pack, run);
      if (unknown === 0) continue;
      const page = runs[run];
      if (page) page.dueAtMs ??= nowMs;
      const mayBe = opening === 'open' || isFirstOfAll(state, pack, run);
      if (mayBe && isOurTurn(state, pack, run)) {
        if (flights.runs.size < mostReads) startRun(state, pack, run);
        else if (isReadable(state, pack, run)) return waitForAllowance(state);
      }
      if (flights.runs.size >= options.leaseReads || lease.notBeforeMs > nowMs) return;
      unknownRuns += unknown / runPieces;
      if (unknownRuns >= options.leaseFrontier) break;
    }
    if (unknownRuns >= options.leaseFrontier) break;
  }
  lease.wantsMore = false;
  lease.replanNotBeforeMs = nowMs + REPLAN_PAUSE_MS;
}

function waitForAllowance({ lease, nowMs }: SchedulerState): void {
  lease.wantsMore = true;
  lease.replanNotBeforeMs = nowMs + REPLAN_PAUSE_MS;
}

/** Whether this node can read any chunk of the run. */
function isReadable(state: SchedulerState, pack: PackState, run: number): boolean {
  const { runPieces } = pack.lease;
  const end = Math.min(pack.wanted.need.length, (run + 1) * runPieces);
  for (let piece = run * runPieces; piece < end; piece += 1) if (leasableMask(state, pack, piece) !== 0) return true;
  return false;
}

/** The same relative order on all nodes, whatever other packs they want. */
function inCommonOrder(state: SchedulerState): PackState[] {
  const open = [...state.packs.values()].filter(({ wanted }) => wanted.unmet > 0);
  return open.sort((a, b) => a.lease.packKey - b.lease.packKey);
}

/**
 * `first`: only the node that ranks first among all members may read. Also records since when no seeder can give the
 * open chunks.
 */
function openingOf(state: SchedulerState, pack: PackState): 'closed' | 'first' | 'open' {
  const { wanted, lease } = pack;
  if (!wanted.cover || wanted.unmet === 0) return 'closed';
  let responsive = 0;
  for (const peer of state.seeders) {
    if (!isResponsive(state, peer)) continue;
    responsive += 1;
    if (peer.seeder.lacks.has(wanted.descriptor.id)) continue;
    lease.sinceMs = undefined;
    return 'closed';
  }
  lease.sinceMs ??= state.nowMs;
  const waitedMs = state.nowMs - lease.sinceMs;
  const { leaseGraceMs, seederPatienceMs } = state.options;
  // A known seeder that is not connected may only be slow. So the nodes wait longer before they read from the origin.
  if (state.lease.knownSeeders > responsive) return waitedMs >= seederPatienceMs ? 'open' : 'closed';
  return waitedMs >= Math.max(leaseGraceMs, NEWS_TWICE * state.lease.newsMs) ? 'open' : 'first';
}

/** Number of pieces of the run with needed chunks that no peer has. Includes those that this node is reading. */
function unknownPieces({ wanted, lease }: PackState, run: number): number {
  let count = 0;
  const end = Math.min(wanted.need.length, (run + 1) * lease.runPieces);
  for (let piece = run * lease.runPieces; piece < end; piece += 1) {
    const need = wanted.need[piece] ?? 0;
    if (wanted.unshown(piece, need) !== 0) count += 1;
  }
  return count;
}

function leasableMask(state: SchedulerState, pack: PackState, piece: number): number {
  const open = pack.wanted.unmetMask(piece) & (pack.wanted.cover?.[piece] ?? 0);
  return open === 0 ? 0 : open & ~seededMask(state, pack, piece);
}

/** Reads the missing pieces of the run, if there are any. */
function startRun(state: SchedulerState, pack: PackState, run: number): void {
  const { nowMs, flights } = state;
  const { descriptor } = pack.wanted;
  const { runPieces } = pack.lease;
  const request = state.nextRequest;
  const pieces: { request: number; piece: number; mask: number }[] = [];
  const end = Math.min(descriptor.pieceCount, (run + 1) * runPieces);
  for (let piece = run * runPieces; piece < end; piece += 1) {
    const mask = leasableMask(state, pack, piece);
    if (mask === 0) continue;
    pieces.push({ request: request + 1 + pieces.length, piece, mask });
  }
  if (pieces.length === 0) return;
  state.nextRequest += 1 + pieces.length;
  flights.addRun({
    request,
    pack: pack.wanted,
    run,
    left: new Map(pieces.map((one) => [one.request, one])),
    startedAtMs: nowMs,
    pieceAtMs: nowMs,
    progressAtMs: nowMs,
  });
  watchFrom(state, nowMs + state.options.leaseStallMs);
  const isOutOfTurn = rankOf(pack, run) > 0;
  state.actions.push({ kind: 'readLastResort', request, pack: descriptor.id, pieces, isOutOfTurn });
}

export function setAllowance(state: SchedulerState, { bytesPerSecond, reads, keepReads }: OriginAllowance): void {
  const { lease, flights } = state;
  if (bytesPerSecond > 0) lease.replanNotBeforeMs = 0;
  lease.allowance = { bytesPerSecond, reads, keepReads };
  for (const run of [...flights.runs.values()].reverse()) {
    if (flights.runs.size <= keepReads) return;
    breakOffRun(state, run);
  }
}

/** Maximum number of simultaneous reads. One is enough to find out whether the origin is faster than the peers. */
function allowedReads({ lease, options, totals, sources }: SchedulerState): number {
  const { bytesPerSecond, reads } = lease.allowance;
  const isTrial = totals.ignoresPeers && !sources.isStoreFaster;
  return bytesPerSecond > 0 ? Math.min(isTrial ? 1 : options.leaseReads, reads) : 0;
}

/** Reports how many reads this node wants and holds, when that has changed. */
export function reportDemand(state: SchedulerState): void {
  const { lease, flights, options } = state;
  if (state.totals.unmet === 0) lease.wantsMore = false;
  const heldReads = flights.runs.size;
  const wantsReads = lease.wantsMore ? options.leaseReads : heldReads;
  const { reported } = lease;
  if (wantsReads === reported.wantsReads && heldReads === reported.heldReads) return;
  lease.reported = { wantsReads, heldReads };
  state.actions.push({ kind: 'originDemand', wantsReads, heldReads });
}
