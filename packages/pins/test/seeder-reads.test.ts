import { imageRef } from '@quarry/content';
import type { ImageRef, PeerId } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import { createLifecycle, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { SeederReads } from '../src/shelved/seeder-reads.ts';

const HOUR_MS = 3_600_000;
const SNAPSHOT_BYTES = 20e9;

/**
 * Returns the number of snapshots delivered in one hour, assuming that hosts replicate them immediately. The first
 * `refusedCount` snapshots in the queue are refused by the seeder every time, after it has started on them.
 */
async function countDeliveries(readMs: number, refusedCount = 0): Promise<number> {
  const clock = createVirtualClock();
  const beganAtMs = new Map<ImageRef, number>();
  const askSeeder = async (_: PeerId, { key: { ref } }: SignRequest): Promise<SignAnswer> => {
    if (refused.some((key) => key.ref === ref) && beganAtMs.delete(ref))
      return { state: 'refused', reason: 'it does not fit', obstacle: 'no-capacity', workedBytes: 0 };
    const atMs = beganAtMs.get(ref) ?? clock.now();
    beganAtMs.set(ref, atMs);
    return { state: clock.now() >= atMs + readMs ? 'signed' : 'working', reason: '', workedBytes: 0 };
  };
  const swarm = { seedersFor: () => ['seeder' as PeerId], askSeeder };
  const keys = Array.from({ length: 500 }, (_, n) => ({
    ref: imageRef(`vm${n}`),
    imageBytes: SNAPSHOT_BYTES,
    hash: { algorithm: 'sha512', value: '' } as const,
  }));
  const refused = keys.slice(0, refusedCount);
  let count = 0;
  const reads: SeederReads = new SeederReads({ swarm, reportRefusal() {}, clock, logger: silentLogger }, async () => {
    count += 1;
    reads.delivered.clear();
    reads.want([...refused, ...keys.slice(refusedCount + count)]);
  });
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  reads.want(keys);
  void reads.run(lifecycle);
  await clock.advance(HOUR_MS);
  return count;
}

test.for([1000, 30_000, 150_000])(
  'paces Glance store reads to an average of 1 Gbit/s when each read takes %i ms',
  async (readMs) => {
    const bitsPerSecond = (8 * SNAPSHOT_BYTES * (await countDeliveries(readMs))) / (HOUR_MS / 1000);
    expect(bitsPerSecond / 1e9).toBeCloseTo(1, 1);
  },
);

test.for([1, 4, 20])(
  "keeps reading other snapshots when %i snapshots do not fit in the seeder's cache",
  async (refusedCount) => {
    expect(await countDeliveries(30_000, refusedCount)).toBeGreaterThan(0.9 * (await countDeliveries(30_000)));
  },
);

test('does not pace snapshots that the seeder has already cached', async () => {
  expect(await countDeliveries(0)).toBe(500);
});
