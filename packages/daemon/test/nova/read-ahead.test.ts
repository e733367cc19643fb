import type { ByteRange } from '@quarry/content';
import type { FoundManifest, OpenOptions } from '@quarry/download';
import { createLifecycle } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { withReadAhead } from '../../src/nova/read-ahead.ts';

const MIB = 2 ** 20;

/** An image of 100 MiB whose windows arrive from a peer at once. */
function start() {
  const found = { manifest: { id: 'one', imageBytes: 100 * MIB } } as FoundManifest;
  const stored: ByteRange[] = [];
  const isHere = (_: unknown, { offset }: ByteRange): boolean =>
    stored.some((one) => offset >= one.offset && offset < one.offset + one.length);
  const open = async (_: unknown, range: ByteRange, { into, onCounts }: OpenOptions) => {
    const [local, peer] = isHere(found, range) ? [range.length, 0] : [0, range.length];
    const bytesBySource = { local, peer, seeder: 0, origin: 0 };
    if (into) stored.push(range);
    onCounts?.({ bytesBySource, wireBytesBySource: bytesBySource, wantedBytes: 0, presentBytes: 0, badChunks: 0 });
    return {
      bytes: ReadableStream.from([]),
      isFromCluster: true,
      isSigned: true,
      bytesBySource: () => bytesBySource,
      recycle() {},
    };
  };
  const openAhead = withReadAhead({ open, isHere }, createLifecycle());
  const { signal } = new AbortController();
  const read = async (offset: number, length: number) =>
    (await openAhead(found, { offset, length }, { signal })).bytesBySource();
  return { stored, read };
}

test('a few small ranges, or one long range, fetch nothing else', async () => {
  const { stored, read } = start();
  for (let at = 0; at < 100; at += 10) await read(at * MIB, MIB / 4);
  for (const _ of [1, 2]) await read(0, 100 * MIB);
  expect(stored).toEqual([]);
});

test('a client that reads range by range fetches each window once, and no byte counts as local', async () => {
  const { stored, read } = start();
  for (let at = 0; at < 100; at += 2) expect(await read(at * MIB, 2 * MIB)).toMatchObject({ local: 0, peer: 2 * MIB });
  expect(stored.map(({ length }) => length / MIB)).toEqual([32, 32, 32, 4]);
});
