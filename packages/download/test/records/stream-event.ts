import type { StreamEvent } from '@quarry/tracker';

/** A stream of one MiB from a peer, which has completed. */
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
