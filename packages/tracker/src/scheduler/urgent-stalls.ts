/**
 * Replaces the stalled source of an urgent need much sooner than for other needs. No complaint is filed against the
 * source.
 */
import { STREAMS } from './model.ts';
import type { Host, Stream } from './model.ts';
import { readySource } from './urgent-sources.ts';

/**
 * An urgent stream has stalled if it advances by neither `bytes` nor `fraction` of its size within `ms`. The timeout
 * doubles with each failure. `bytes` is slightly less than one TLS record.
 */
export const URGENT_STALL = { ms: 450, bytes: 12_288, fraction: 0.2 } as const;
const MAX_DOUBLINGS = 6;
const TLS_RECORD_BYTES = 16_384;
/**
 * Multipliers for the stall timeout: `RELAY_FACTOR` if the source is itself waiting for an urgent stream, and
 * `RESTART_FACTOR` if there is no other source.
 */
const RELAY_FACTOR = 4;
const RESTART_FACTOR = 10;
/** How long a stalled source ranks last for the same reader's urgent needs. */
const STALLED_MS = 10_000;
const MAX_STALLED_PEERS = 64;

/**
 * If the stream has stalled, records the failure and returns the new source, or the same source if there is no
 * alternative.
 */
export function replaceStalled({ need, source, from, parent, urgentStall }: Stream, nowMs: number): Host | undefined {
  // Origin reads are exempt, because they may be waiting for quota.
  if (need.urgentPosition === undefined || source === undefined || from === undefined) return undefined;
  // Progress is reported in steps of one TLS record.
  const stepMs = need.host.linkRate > 0 ? recordMsOf(need.host) : 0;
  const limitMs = stepMs + URGENT_STALL.ms * 2 ** Math.min(need.failures, MAX_DOUBLINGS);
  const sinceDrainedMs = Math.min(urgentStall.ms, nowMs - need.host.drainedAtMs);
  // Scenario: "replaces a stalled urgent source within a second while other readers keep canceling".
  const stalledMs = Math.max(sinceDrainedMs, urgentStall.ms - need.host.drainingMs);
  if (stalledMs < limitMs * (parent?.isUrgent ? RELAY_FACTOR : 1)) return undefined;
  const other = readySource(need);
  if (other === undefined && stalledMs < limitMs * RESTART_FACTOR) return undefined;
  const { stalledPeers } = need.host;
  if (stalledPeers.size < MAX_STALLED_PEERS) stalledPeers.set(source.peer, nowMs + STALLED_MS);
  need.failures += 1;
  return other ?? source;
}

/**
 * Records that the host dropped a stream. Its last TLS record is still in flight and delays any urgent chunk behind it.
 * Scenario: "meets the latency bound on a saturated slow link".
 */
export function noteDropped(host: Host, nowMs: number): void {
  const waitingMs = Math.max(0, host.drainedAtMs - nowMs);
  host.drainingMs = Math.min(waitingMs + recordMsOf(host), STREAMS * URGENT_STALL.ms);
  host.drainedAtMs = nowMs + host.drainingMs;
}

/**
 * The time to transmit one TLS record on the host's link, capped at `URGENT_STALL.ms`. Returns the cap if the link
 * speed is unknown.
 */
function recordMsOf({ linkRate }: Host): number {
  return Math.min(URGENT_STALL.ms, (1000 * TLS_RECORD_BYTES) / linkRate);
}
