import type { Traffic } from '../network/traffic.ts';

/** What the bulk thread counts. */
export interface BulkCounters extends Traffic {
  /** Outgoing and incoming connections. */
  openConnections: number;
  /** Incoming connections that failed to authenticate. */
  refused: number;
}

const NAMES = ['sentBytes', 'receivedBytes', 'openRequests', 'openServed', 'openConnections', 'refused'] as const;

export function createCounterMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(NAMES.length * Float64Array.BYTES_PER_ELEMENT);
}

/** Counters in shared memory, so that the main thread can read them without a message. Only one thread may write. */
export function countersIn(memory: SharedArrayBuffer): BulkCounters {
  const values = new Float64Array(memory);
  const counters = {};
  for (const [at, name] of NAMES.entries())
    Object.defineProperty(counters, name, {
      get: () => values[at],
      set(value: number) {
        values[at] = value;
      },
    });
  return counters as BulkCounters;
}
