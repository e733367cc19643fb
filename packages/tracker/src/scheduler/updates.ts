/** Applies what a host reports. Updates and notices cross on the wire, so a report may be about an earlier stream. */
import type { SegmentUpdate, StreamEnd, StreamProgress } from '../segments/segment-messages.ts';
import { STREAMS, depthOf, partialBit, wholeBit } from './model.ts';
import type { Host } from './model.ts';
import type { Monitor } from './monitor.ts';
import type { Registry } from './registry.ts';

/** Only a host that has just joined can have streams from an earlier tracker. */
const ADOPT_MS = 10_000;
const MAX_TRIED = 8;

export function applyUpdate(
  registry: Registry,
  monitor: Monitor,
  host: Host,
  update: SegmentUpdate,
  nowMs: number,
): void {
  for (const end of update.ended) applyEnd(registry, monitor, host, end, nowMs);
  for (const { pack, whole, partial } of update.holdings) {
    let mask = 0n;
    for (const segment of whole) mask |= wholeBit(segment);
    for (const segment of partial) if ((mask & wholeBit(segment)) === 0n) mask |= partialBit(segment);
    registry.setHolding(host, pack, mask);
  }
  for (const need of update.needs) registry.setNeed(host, need);
  if (update.needs.length > 0) registry.refill(host);
  for (const progress of update.progress) applyProgress(registry, monitor, host, progress, nowMs);
}

function applyEnd(registry: Registry, monitor: Monitor, host: Host, end: StreamEnd, nowMs: number): void {
  const { pack, segment, outcome } = end;
  const need = registry.needOf(host, end);
  const stream = need?.stream?.from === end.source ? need?.stream : undefined;
  if (outcome === 'whole' || outcome === 'partial' || outcome === 'dropped') {
    if (stream !== undefined && outcome !== 'dropped') {
      monitor.advance(stream, 1000, nowMs);
      if (stream.lagMs === 0) stream.source?.complaints.clear();
      if (outcome === 'whole') stream.need.segment.witnessed.add(host);
    }
    const rest = (host.holdings.get(pack) ?? 0n) & ~(wholeBit(segment) | partialBit(segment));
    if (outcome !== 'dropped')
      registry.setHolding(host, pack, rest | (outcome === 'whole' ? wholeBit : partialBit)(segment));
    if (need !== undefined && host.needs.has(need.segment)) registry.removeNeed(need);
    const later = host.backlog.get(pack);
    const position = later?.segments.indexOf(segment) ?? -1;
    if (later === undefined || position < 0) return;
    const [segments, shares] = [later.segments.toSpliced(position, 1), later.shares.toSpliced(position, 1)];
    return registry.setNeed(host, { ...later, segments, shares });
  }
  if (need === undefined || stream === undefined || stream.isBroken) return;
  const { source } = stream;
  registry.break(stream);
  if (source === undefined) return;
  if (source === registry.origin) return monitor.failOrigin(need, nowMs);
  // A relay cannot help it if its own source has failed.
  const isExcused =
    outcome === 'absent' && !source.isSeeder && need.segment.streams.has(source.peer) && need.lags++ < 1;
  if (isExcused) return;
  if (outcome === 'absent' && !need.segment.all.sources.has(source))
    need.tried = [...(need.tried ?? []), source.peer].slice(-MAX_TRIED);
  else monitor.blame(source, host, reasons[outcome], nowMs);
  if (source.isSeeder) need.retryAtMs = nowMs + 500;
}

const reasons = {
  absent: 'lacks segments that it has reported',
  failed: 'cannot be reached',
  corrupt: 'sends wrong data',
};

function applyProgress(
  registry: Registry,
  monitor: Monitor,
  host: Host,
  progress: StreamProgress,
  nowMs: number,
): void {
  const mayAdopt = nowMs - host.joinedAtMs < ADOPT_MS && host.receiving.size < 2 * STREAMS;
  if (mayAdopt) registry.refill(host, progress.pack);
  const need = registry.needOf(host, progress);
  const { source } = progress;
  if (need === undefined) return;
  if (mayAdopt && !need.wasAssigned) {
    const isCircle = source !== undefined && depthOf(source, need.segment, host) === Infinity;
    need.permille = progress.permille;
    if (isCircle) registry.cancelled.add(need);
    else registry.start(need, source, progress.isWhole && source !== undefined, nowMs);
    need.wasAssigned = true;
  }
  const { stream } = need;
  if (stream === undefined || stream.from !== source || stream.isBroken) return;
  if (stream.source === undefined && source !== undefined) {
    stream.source = registry.hosts.get(source);
    stream.source?.sending.add(stream);
  }
  monitor.advance(stream, progress.permille, nowMs);
}
