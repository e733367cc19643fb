import type { StreamEvent } from '@quarry/tracker';

/** Builds an event for a completed 1 MiB stream from a peer. */
export function streamEvent(beganAtMs: number, endedAtMs: number, more: Partial<StreamEvent> = {}): StreamEvent {
  return {
    segment: 0,
    source: 'peer',
    from: undefined,
    outcome: 'complete',
    plainBytes: 2 ** 20,
    wireBytes: 2 ** 20,
    firstByteMs: 0,
    limitMs: 0,
    verifyMs: 0,
    writeMs: 0,
    beganAtMs,
    endedAtMs,
    ...more,
  };
}
