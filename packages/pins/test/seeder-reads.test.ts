import { imageRef } from '@quarry/content';
import type { ImageRef, PeerId } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import { createLifecycle, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { SeederReads } from '../src/shelved/seeder-reads.ts';

const HOUR_MS = 3_600_000;
const SNAPSHOT_BYTES = 20e9;

/** Returns the number of snapshots that an hour delivers, if hosts copy them at once. */
async function countDeliveries(readMs: number): Promise<number> {
  const clock = createVirtualClock();
  const beganAtMs = new Map<ImageRef, number>();
  const askSeeder = async (_: PeerId, { key: { ref } }: SignRequest): Promise<SignAnswer> => {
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
  let count = 0;
  const reads: SeederReads = new SeederReads({ swarm, reportRefusal() {}, clock, logger: silentLogger }, async () => {
    count += 1;
    reads.delivered.clear();
    reads.want(keys.slice(count));
  });
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  reads.want(keys);
  void reads.run(lifecycle);
  await clock.advance(HOUR_MS);
  return count;
}

test.for([1000, 30_000, 150_000])('the store sends 1 Gbit/s on average, if a read takes %i ms', async (readMs) => {
  const bitsPerSecond = (8 * SNAPSHOT_BYTES * (await countDeliveries(readMs))) / (HOUR_MS / 1000);
  expect(bitsPerSecond / 1e9).toBeCloseTo(1, 1);
});

test('snapshots that a seeder already has do not wait', async () => {
  expect(await countDeliveries(0)).toBe(500);
});
