/** Replaces the source of an urgent need much sooner than that of others, and blames no host for it. */
import { STREAMS } from './model.ts';
import type { Host, Stream } from './model.ts';
import { readySource } from './urgent-sources.ts';

/**
 * An urgent stream has stalled if it gains neither these bytes nor this part of its size in this time. The time doubles
 * with each failure. The bytes are a little less than one record of TLS.
 */
export const URGENT_STALL = { ms: 450, bytes: 12_288, part: 0.2 } as const;
const MAX_DOUBLINGS = 6;
const TLS_RECORD_BYTES = 16_384;
/** A stream gets more time if its source waits for an urgent stream itself, or if there is no other source. */
const RELAY_FACTOR = 4;
const RESTART_FACTOR = 10;
/** For this time the stalled source comes last for the urgent needs of its reader. */
const STALLED_MS = 10_000;
const MAX_STALLED_PEERS = 64;

/** Returns the new source if the stream has stalled, and notes the failure. It is the old one if there is no other. */
export function replaceStalled({ need, source, from, parent, urgentStall }: Stream, nowMs: number): Host | undefined {
  // A read from the origin may wait for the limit.
  if (need.urgentPosition === undefined || source === undefined || from === undefined) return undefined;
  // Progress comes in steps of one record.
  const stepMs = need.host.linkRate > 0 ? recordMsOf(need.host) : 0;
  const limitMs = stepMs + URGENT_STALL.ms * 2 ** Math.min(need.failures, MAX_DOUBLINGS);
  const sinceDrainedMs = Math.min(urgentStall.ms, nowMs - need.host.drainedAtMs);
  // Scenario: "keep giving up".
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
 * Notes that the host has dropped a stream. Its last record is still on the link, and an urgent chunk waits behind it.
 * Scenario: "on a slow link".
 */
export function noteDropped(host: Host, nowMs: number): void {
  const waitingMs = Math.max(0, host.drainedAtMs - nowMs);
  host.drainingMs = Math.min(waitingMs + recordMsOf(host), STREAMS * URGENT_STALL.ms);
  host.drainedAtMs = nowMs + host.drainingMs;
}

/** The time of one record on the link of the host. It has a limit, which also applies if the speed is unknown. */
function recordMsOf({ linkRate }: Host): number {
  return Math.min(URGENT_STALL.ms, (1000 * TLS_RECORD_BYTES) / linkRate);
}
