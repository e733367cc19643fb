// Invariant: the digests describe what is in the file now. See test/integration/bad-blocks.test.ts for real devices.
import { existsSync, mkdtempSync, readFileSync, rmSync, truncateSync, utimesSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { digestOf, digestRangesSync, isZero } from '@quarry/content';
import type { FileRange } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, onTestFinished, test, vi } from 'vitest';
import { noise } from '../../image/test/support/any-image.ts';
import { createBaseDigests } from '../src/prepare/base-digests.ts';
import { digestAt } from '../src/prepare/compare-disks.ts';
import { createSharedScans } from '../src/prepare/shared-scans.ts';

const CLUSTER = 65536;
const BLOCK = 32 * 2 ** 20;
const BYTES = 40 * CLUSTER + 1536;
const { signal } = new AbortController();

function start(parent = tmpdir()) {
  const directory = mkdtempSync(join(parent, 'quarry-digests-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const path = join(directory, 'base');
  writeFileSync(path, noise(BYTES, 1).fill(0, 3 * CLUSTER, 5 * CLUSTER));
  const state = { readBytes: 0, reads: 0, gate: Promise.resolve() };
  const digestRanges = async (ranges: readonly FileRange[]): Promise<Uint8Array> => {
    const digests = digestRangesSync(ranges);
    state.reads += 1;
    for (const { length } of ranges) state.readBytes += length;
    await state.gate;
    return digests;
  };
  return { path, state, baseDigests: createBaseDigests({ digestRanges }) };
}

test.for([tmpdir(), '/dev/shm'].filter((parent) => existsSync(parent)))(
  'reads all of an unchanged base file in %s every time',
  async (parent) => {
    const { path, state, baseDigests } = start(parent);
    const bytes = readFileSync(path);
    for (const reads of [1, 2]) {
      const { digests, rawBytes } = await baseDigests.read(path, { signal });
      expect([rawBytes, state.readBytes]).toEqual([BYTES, reads * BYTES]);
      for (let at = 0; at < BYTES; at += CLUSTER) {
        const cluster = bytes.subarray(at, at + CLUSTER);
        const digest = digestAt(digests, at / CLUSTER);
        expect(digest && [...digest]).toEqual(isZero(cluster) ? undefined : [...digestOf(cluster)]);
      }
    }
  },
);

test('a scan that joins another one shares the remaining reads and repeats the earlier ones', async () => {
  const { path, state, baseDigests } = start();
  // Three blocks, of which the first scan reads two at once.
  truncateSync(path, 2 * BLOCK + CLUSTER);
  await using file = await open(path, 'r+');
  await file.write(Buffer.alloc(BLOCK), 0, BLOCK, BLOCK);
  const gate = Promise.withResolvers<void>();
  state.gate = gate.promise;
  const first = baseDigests.read(path, { signal });
  await expect.poll(() => state.reads).toBe(2);
  await file.write('rot', 0);
  utimesSync(path, 1, 1);
  // A scan listens to its signal once for the whole call, and again when it waits for a read.
  const joining = new AbortController().signal;
  const listen = vi.spyOn(joining, 'addEventListener');
  const second = baseDigests.read(path, { signal: joining });
  await expect.poll(() => listen.mock.calls.length).toBeGreaterThan(1);
  gate.resolve();
  const digestOfFirstCluster = async (scan: typeof first) => [...(digestAt((await scan).digests, 0) ?? [])];
  expect(await digestOfFirstCluster(second)).toEqual([...digestOf(readFileSync(path).subarray(0, CLUSTER))]);
  expect(await digestOfFirstCluster(first)).not.toEqual(await digestOfFirstCluster(second));
  expect(state.reads).toBe(5);
});

test('concurrent scans use only reads that start after they do, even if others are canceled', async () => {
  const anyScan = fc.record({
    parts: fc.subarray(['a', 'b', 'c', 'd', 'e']),
    fate: fc.constantFrom('ends', 'ends', 'leaves'),
  });
  const property = fc.asyncProperty(fc.scheduler(), fc.array(anyScan, { maxLength: 5 }), async (order, wanted) => {
    const scans = createSharedScans<{ part: string; startedAt: number }>();
    let now = 0;
    const runs = wanted.map(async ({ parts, fate }) => {
      await order.schedule(Promise.resolve());
      const beganAt = ++now;
      const leaving = new AbortController();
      if (fate === 'leaves') void order.schedule(Promise.resolve()).then(() => leaving.abort());
      let reading = 0;
      const read = (part: string) => {
        reading += 1;
        return order.schedule(Promise.resolve({ part, startedAt: ++now })).finally(() => (reading -= 1));
      };
      const results = await scans
        .run('file', new Map(parts.map((part) => [part, () => read(part)])), leaving)
        .catch(() => undefined);
      expect(reading).toBe(0);
      if (fate === 'leaves' && !results) return;
      expect(results?.map(({ part }) => part).sort()).toEqual(parts);
      expect(results?.filter(({ startedAt }) => startedAt < beganAt)).toEqual([]);
    });
    await order.waitFor(Promise.all(runs));
  });
  await fc.assert(property);
});
