/** Applies a host's updates. Updates and notices can cross in flight, so a report may refer to an earlier stream. */
import type { SegmentId, SegmentUpdate, StreamEnd, StreamProgress } from '../segments/segment-messages.ts';
import { refill } from './backlog.ts';
import { MAX_TRIED } from './choose.ts';
import { PARTIAL, SEEN, STREAMS, WHOLE, bitOf, holds, isUrgentPart, relayedBy } from './model.ts';
import type { Host, Need, Stream } from './model.ts';
import type { Monitor } from './monitor.ts';
import type { StreamTable } from './stream-table.ts';
import { AVOID_MS } from './reputation.ts';
import type { Reputation } from './reputation.ts';
import { noteDropped } from './urgent-stalls.ts';

/**
 * Streams are adopted only this long after a host joins, because only then can it have streams from a previous tracker.
 */
const ADOPT_MS = 10_000;
/** A connection failure may be transient, so the reader retries soon. Each failure doubles the delay, up to 16x. */
const RETRY_MS = 250;
const reasons = {
  absent: 'is missing segments that it advertises',
  failed: 'is unreachable',
  corrupt: 'sends corrupt data',
};

interface Parts {
  readonly table: StreamTable;
  readonly reputation: Reputation;
  readonly monitor: Monitor;
}

export function applyUpdate(parts: Parts, host: Host, update: SegmentUpdate, nowMs: number): void {
  const { table } = parts;
  for (const end of update.ended) applyEnd(parts, host, end, nowMs);
  for (const { pack, whole, partial } of update.holdings) {
    // A host may report a segment as complete before it reports the end of the stream.
    for (const { need, from } of host.receiving)
      if (need.segment.pack.id === pack && whole.includes(need.segment.index))
        applyEnd(parts, host, { pack, segment: need.segment.index, source: from, outcome: 'whole' }, nowMs);
    const mask = maskOf(whole);
    const seen = (host.holdings.get(pack) ?? 0n) & (mask << BigInt(SEEN));
    table.setHolding(host, pack, mask | ((maskOf(partial) & ~mask) << BigInt(PARTIAL)) | seen);
  }
  for (const need of update.needs) table.setNeed(host, need);
  if (update.needs.length > 0) refill(table, host);
  if (update.progress.some(({ isThrottled }) => isThrottled)) host.throttledAtMs = nowMs;
  for (const progress of update.progress) applyProgress(parts, host, progress, nowMs);
}

const maskOf = (segments: readonly number[]): bigint => segments.reduce((sum, each) => sum | bitOf(WHOLE, each), 0n);

function needOf({ packs }: StreamTable, host: Host, { pack, segment }: SegmentId): Need | undefined {
  const found = packs.get(pack)?.segments.get(segment);
  return found && host.needs.get(found);
}

function applyEnd({ table, reputation, monitor }: Parts, host: Host, end: StreamEnd, nowMs: number): void {
  const { pack, segment, outcome } = end;
  table.activate(host, pack);
  const need = needOf(table, host, end);
  const stream = need?.stream?.from === end.source ? need?.stream : undefined;
  if (outcome === 'whole' || outcome === 'partial' || outcome === 'dropped') {
    if (stream !== undefined && outcome !== 'dropped') monitor.advance(stream, 1000, nowMs);
    if (stream !== undefined && outcome === 'dropped') noteDropped(host, nowMs);
    const whole = bitOf(WHOLE, segment) | (stream === undefined ? 0n : bitOf(SEEN, segment));
    const rest = (host.holdings.get(pack) ?? 0n) & ~bitOf(PARTIAL, segment);
    if (outcome === 'whole') table.setHolding(host, pack, rest | whole);
    if (outcome === 'partial' && need) table.setHolding(host, pack, rest | bitOf(PARTIAL, segment));
    // The host now has more of the segment, so let waiting readers that already tried it try again. Skip readers that
    // can use an origin or a seeder instead.
    for (const other of outcome === 'partial' && stream ? stream.need.segment.all.waiting : [])
      if (!other.hasOrigin && other.segment.seeders.size === 0)
        other.tried = other.tried.filter((peer) => peer !== host.peer);
    if (need !== undefined && host.needs.has(need.segment)) table.removeNeed(need);
    return;
  }
  if (need === undefined || stream === undefined || stream.isBroken) return;
  const { source, parent } = stream;
  table.break(stream);
  // Scenario: "penalizes no host and keeps the reader usable as a relay".
  if (source !== undefined && outcome === 'absent' && wasTrial(stream, source)) {
    need.tried = [...need.tried, source.peer].slice(-MAX_TRIED);
    return;
  }
  const failures = need.failures++;
  if (source === undefined) return;
  // Do not penalize a relay yet, because it may lack the chunks only because its own source failed.
  if (outcome === 'absent' && parent !== undefined && failures < 2) return;
  const isBrief = outcome === 'failed' || source.isRoot;
  reputation.avoid(source, host, nowMs + (isBrief ? RETRY_MS * 2 ** Math.min(failures, 4) : AVOID_MS));
  reputation.complain(source, host, reasons[outcome], nowMs);
}

/** Whether the stream's source had only part of the segment, in which case it is not penalized for absent chunks. */
function wasTrial(stream: Stream, source: Host): boolean {
  const { pack, index } = stream.need.segment;
  return isUrgentPart(stream) ? !holds(source, pack.id, index) : stream.isFromPart;
}

function applyProgress({ table, monitor }: Parts, host: Host, progress: StreamProgress, nowMs: number): void {
  const mayAdopt = nowMs - host.joinedAtMs < ADOPT_MS && host.receiving.size < 2 * STREAMS;
  if (mayAdopt) table.activate(host, progress.pack);
  const need = needOf(table, host, progress);
  const { source, permille, isWhole } = progress;
  if (need === undefined) return;
  if (mayAdopt && !need.wasAssigned) {
    need.permille = permille;
    need.wasAssigned = true;
    for (let above = source; above !== undefined; above = relayedBy(above, need.segment)?.from)
      if (above === host.peer) return table.cancel(need);
    table.start(need, source, isWhole && source !== undefined, nowMs);
    table.unannounced.delete(need);
  }
  const { stream } = need;
  if (stream === undefined || stream.from !== source || stream.isBroken) return;
  if (stream.source === undefined) table.link(stream);
  need.streamPosition = progress.position ?? 0;
  monitor.advance(stream, permille, nowMs);
}
