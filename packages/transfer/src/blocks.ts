/**
 * The wire format of a data connection. The client sends a request, prefixed with its length (2 bytes, big-endian). The
 * response is a sequence of blocks that covers the requested chunks in order, after which the client can send the next
 * request. Each block starts with its kind (1 byte) and a count (3 bytes, big-endian).
 */
export const LENGTH_BYTES = 2;
export const MAX_REQUEST_BYTES = 1024;
export const HEAD_BYTES = 4;

/** The count is a number of chunks. Their uncompressed data follows, at most `BLOCK_BYTES`. */
export const PLAIN = 1;
/**
 * The count is the size of the zstd frame that follows. The frame contains the next requested chunks, at most
 * `BLOCK_BYTES`.
 */
export const FRAME = 2;
/** The count is the number of chunks that the source is not sending. */
export const ABSENT = 3;

/** Maximum total size of the chunks in a block. It fits in a CPU core's cache, and no chunk is larger. */
export const BLOCK_BYTES: number = 256 * 1024;

/** An empty request raises the current response to urgent priority. It has no response of its own. */
export const PRIORITIZE: Uint8Array = new Uint8Array(LENGTH_BYTES);

/** A one-byte request is a probe. The byte specifies the response size, in units that nearly fill a standard packet. */
const PROBE_UNIT_BYTES = 1400;
const MAX_PROBE_UNITS = 47;
/**
 * Probe sizes: one standard packet, one jumbo frame, and 64 KiB. Virtual switches can deliver a large block but still
 * drop single packets.
 */
export const PROBE_UNITS: readonly number[] = [1, 6, MAX_PROBE_UNITS];

/** The size of the response to a probe, which consists of zeros rather than blocks. */
export function probeResponseBytes(units: number): number {
  return 1 + PROBE_UNIT_BYTES * Math.min(units, MAX_PROBE_UNITS);
}

export function withLength(request: Uint8Array): Uint8Array {
  return Uint8Array.of(request.length >> 8, request.length & 0xff, ...request);
}

/** Encodes a block header as a 32-bit number. */
export function headOf(kind: number, count: number): number {
  return (kind << 24) | count;
}
