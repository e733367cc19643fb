/**
 * Does what `target.set(source, offset)` does, and is as fast for shared memory as for other memory. V8 copies into
 * shared memory with atomic moves, which take 3 to 10 times as long as the `memcpy` of `fill`. No other thread may use
 * the range meanwhile, and it must not overlap with `source`.
 * @throws RangeError if `source` does not fit
 */
export function copyBytes(source: Uint8Array, target: Uint8Array, offset: number): void {
  if (offset < 0 || offset + source.length > target.length)
    throw new RangeError(`${source.length} bytes at ${offset} do not fit into ${target.length} bytes`);
  if (source.length > 0) Buffer.from(target.buffer, target.byteOffset + offset, source.length).fill(source);
}
