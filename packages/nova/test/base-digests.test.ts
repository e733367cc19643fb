// Invariant: the digests describe what is in the file now. See test/integration/bad-blocks.test.ts for real devices.
import { existsSync, mkdtempSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { digestOf, digestRangesSync, isZero } from '@quarry/content';
import type { FileRange } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { noise } from '../../image/test/support/any-image.ts';
import { createBaseDigests } from '../src/prepare/base-digests.ts';
import { digestAt } from '../src/prepare/compare-disks.ts';

const CLUSTER = 65536;
const BYTES = 40 * CLUSTER + 1536;
const { signal } = new AbortController();

function start(parent = tmpdir()) {
  const directory = mkdtempSync(join(parent, 'quarry-digests-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const path = join(directory, 'base');
  writeFileSync(path, noise(BYTES, 1).fill(0, 3 * CLUSTER, 5 * CLUSTER));
  const state = { readBytes: 0, scans: 0, gate: Promise.resolve() };
  const digestRanges = async (ranges: readonly FileRange[]): Promise<Uint8Array> => {
    state.scans += 1;
    await state.gate;
    for (const { length } of ranges) state.readBytes += length;
    return digestRangesSync(ranges);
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

test('shares one scan among concurrent reads, even if Nova touches the file between them', async () => {
  const { path, state, baseDigests } = start();
  const gate = Promise.withResolvers<void>();
  state.gate = gate.promise;
  const first = baseDigests.read(path, { signal });
  await expect.poll(() => state.scans).toBe(1);
  utimesSync(path, 1, 1);
  // A read that joins a scan listens to its own signal.
  const joining = new AbortController().signal;
  const listen = joining.addEventListener.bind(joining);
  joining.addEventListener = (...args: Parameters<typeof listen>) => {
    listen(...args);
    gate.resolve();
  };
  expect(await baseDigests.read(path, { signal: joining })).toBe(await first);
  expect(state.readBytes).toBe(BYTES);
});
