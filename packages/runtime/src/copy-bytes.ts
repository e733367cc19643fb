/**
 * Equivalent to `target.set(source, offset)`, but faster for shared memory. V8 copies into shared memory with atomic
 * moves, which take 3 to 10 times as long as the `memcpy` that `fill` uses. The target range must not overlap `source`,
 * and no other thread may access it during the copy.
 * @throws RangeError if `source` does not fit
 */
export function copyBytes(source: Uint8Array, target: Uint8Array, offset: number): void {
  if (offset < 0 || offset + source.length > target.length)
    throw new RangeError(`${source.length} bytes at offset ${offset} do not fit into ${target.length} bytes`);
  if (source.length > 0) Buffer.from(target.buffer, target.byteOffset + offset, source.length).fill(source);
}
