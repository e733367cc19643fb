/**
 * The bytes on a connection. The client sends a request after its length (2 bytes, big-endian). The answer is a series
 * of records that covers the requested chunks in their order. Then the client may send the next request.
 * A record begins with its kind (1 byte) and a number (3 bytes, big-endian).
 */
export const LENGTH_BYTES = 2;
export const MAX_REQUEST_BYTES = 1024;
export const HEAD_BYTES = 4;

/** The number counts chunks. Their bytes follow, at most `BLOCK_BYTES`. */
export const PLAIN = 1;
/** The number counts bytes. A zstd frame follows. It contains the next requested chunks, at most `BLOCK_BYTES`. */
export const FRAME = 2;
/** The number counts chunks that the source does not send. */
export const ABSENT = 3;

/** Maximum size of the chunks of a record. It fits into the cache of a core, and no chunk is larger. */
export const BLOCK_BYTES: number = 256 * 1024;

/** An empty request makes the running answer urgent. It has no answer of its own. */
export const PRIORITISE: Uint8Array = new Uint8Array(LENGTH_BYTES);

/** A request of one byte is a probe. Its value is the size of the answer, in units that nearly fill a usual packet. */
const PROBE_UNIT_BYTES = 1400;
const MAX_PROBE_UNITS = 47;
/** One usual packet, one jumbo frame, and 64 KiB. Virtual switches can pass a block and still lose single packets. */
export const PROBE_UNITS: readonly number[] = [1, 6, MAX_PROBE_UNITS];

/** The answer to a probe has this number of zeros, and no records. */
export function probeAnswerBytes(units: number): number {
  return 1 + PROBE_UNIT_BYTES * Math.min(units, MAX_PROBE_UNITS);
}

export function withLength(request: Uint8Array): Uint8Array {
  return Uint8Array.of(request.length >> 8, request.length & 0xff, ...request);
}

/** The head of a record, as a 32-bit number. */
export function headOf(kind: number, count: number): number {
  return (kind << 24) | count;
}
