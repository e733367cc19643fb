import type { LazyFileInfo } from '../protocol/lazy-protocol.ts';

/** See `FuseFiles.seek`. The end of the file counts as a hole. */
export function seek(
  { bytes, holes }: Pick<LazyFileInfo, 'bytes' | 'holes'>,
  offset: number,
  wanted: 'data' | 'hole',
): number | undefined {
  if (offset >= bytes) return undefined;
  const [from, to] = holes.find((hole) => hole[1] > offset) ?? [bytes, bytes];
  if (wanted === 'hole') return Math.max(offset, from);
  return offset < from ? offset : seek({ bytes, holes }, to, wanted);
}
