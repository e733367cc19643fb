/** Counters in shared memory, which other threads can read without a message. Each counter has a single writer. */
export type Counters = Float64Array;

/** Indexes of the per-stream counters. The first two count bytes on the wire. */
export const WIRE_PLAIN = 0;
export const WIRE_ZSTD = 1;
export const PLAIN_BYTES = 2;
export const LIMIT_MS = 3;
export const VERIFY_MS = 4;
export const WRITE_MS = 5;
/** A sample of wire bytes, and the time that the receiver waited for them. See `createLinkMeter`. */
export const LINK_MS = 6;
export const LINK_BYTES = 7;
/** 1 while a response is waiting for the upload limit. */
export const AWAITS_UPLOAD = 8;

/** Indexes of the per-thread counters. `IS_QUOTA_LIMITED` is written by the main thread. */
export const CONNECTIONS = 0;
export const REFUSED = 1;
/** The number of responses that are currently sending a block. */
export const SENDING = 2;
export const IS_QUOTA_LIMITED = 3;

export function createCounters(): Counters {
  return new Float64Array(new SharedArrayBuffer((AWAITS_UPLOAD + 1) * Float64Array.BYTES_PER_ELEMENT));
}

export function countOf(counters: Counters, index: number): number {
  return counters[index] ?? 0;
}

export function sumOf(all: readonly Counters[], index: number): number {
  return all.reduce((sum, counters) => sum + countOf(counters, index), 0);
}

export function increase(counters: Counters, index: number, amount: number): void {
  counters[index] = (counters[index] ?? 0) + amount;
}
