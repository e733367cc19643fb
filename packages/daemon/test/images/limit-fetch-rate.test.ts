// A download keeps to its rate: measured in bytes on the link, compressed or not.
import { fullChunkSet } from '@quarry/content';
import type { FetchReport, PackWant, Swarm } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { createMemoryPackStore } from '@quarry/content/memory';
import { createRateLimit, createVirtualClock } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { limitFetchRate } from '../../src/images/limit-fetch-rate.ts';

const pack = samplePack({ seed: 1, chunkCount: 256, chunkBytes: () => 4096 });
const wants: readonly PackWant[] = [{ pack: pack.descriptor.id, chunks: fullChunkSet(256) }];
const BYTES = 256 * 4096;

interface Subject {
  readonly clock: VirtualClock;
  readonly store: ReturnType<typeof createMemoryPackStore>;
  /** Bytes over links, by virtual second. */
  readonly came: { readonly atMs: number; readonly bytes: number }[];
  readonly swarm: Swarm;
}

/** A swarm that takes a while for each fetch; `wirePart` of the plain bytes cross a link. */
async function subject(wirePart: number, failAt = Infinity): Promise<Subject> {
  const clock = createVirtualClock();
  const store = createMemoryPackStore();
  await store.addPack(pack.descriptor);
  const came: { atMs: number; bytes: number }[] = [];
  const nobody = async (): Promise<undefined> => undefined;
  return {
    clock,
    store,
    came,
    swarm: {
      findRecords: async () => [],
      findManifest: nobody,
      findDescriptor: nobody,
      async fetch(slice, { signal } = {}): Promise<FetchReport> {
        const bytes = slice.reduce(
          (sum, { chunks }) =>
            sum + 4096 * chunks.bits.reduce((bits, byte) => bits + byte.toString(2).replaceAll('0', '').length, 0),
          0,
        );
        await clock.sleep(100, { signal });
        if (came.length >= failAt) throw new Error('nobody has it');
        came.push({ atMs: clock.now(), bytes: bytes * wirePart });
        const by = { local: 0, peer: bytes, seeder: 0, origin: 0 };
        return {
          wantedBytes: bytes,
          fetchedBytes: bytes,
          bytesBySource: by,
          wireBytes: bytes * wirePart,
          wireBytesBySource: { ...by, peer: bytes * wirePart },
          badChunks: 0,
          durationMs: 100,
        };
      },
    },
  };
}

async function run<T>(clock: VirtualClock, work: Promise<T>): Promise<T> {
  let isDone = false;
  void work.then(
    () => (isDone = true),
    () => (isDone = true),
  );
  while (!isDone) {
    for (let i = 0; i < 20; i += 1) await Promise.resolve();
    await clock.advance(10);
  }
  return work;
}

test.each([
  [1, 'plain'],
  [0.4, 'encoded'],
])('with %f of the bytes on the link (%s) the rate holds, and nearly all of it is used', async (wirePart) => {
  const { clock, store, came, swarm } = await subject(wirePart);
  const rate = 100_000;
  const paced = limitFetchRate({ swarm, store, clock }, createRateLimit(clock, rate));
  const progress: number[] = [];
  const report = await run(
    clock,
    paced.fetch(wants, { onProgress: ({ wantedBytes }) => void progress.push(wantedBytes) }),
  );
  expect(report).toMatchObject({ wantedBytes: BYTES, fetchedBytes: BYTES, badChunks: 0 });
  const wire = BYTES * wirePart;
  expect(report.wireBytes).toBeCloseTo(wire, 0);
  const [first = { atMs: 0, bytes: 0 }] = came;
  for (const { atMs } of came) {
    const soFar = came.filter((each) => each.atMs <= atMs).reduce((sum, { bytes }) => sum + bytes, 0);
    expect(soFar).toBeLessThanOrEqual((rate * atMs) / 1000 + 2 * first.bytes);
  }
  expect(report.durationMs).toBeLessThan((1.15 * wire * 1000) / rate + 1500);
  expect(report.durationMs).toBeGreaterThan((0.8 * wire * 1000) / rate - 1500);
});

test('without a rate all of it is one fetch', async () => {
  const { clock, store, came, swarm } = await subject(1);
  await run(clock, limitFetchRate({ swarm, store, clock }, createRateLimit(clock, Infinity)).fetch(wants));
  expect(came).toHaveLength(1);
});

test('a slice that fails ends the fetch with its error, and a signal with its reason', async () => {
  const failing = await subject(1, 2);
  const paced = limitFetchRate(failing, createRateLimit(failing.clock, 200_000));
  await expect(run(failing.clock, paced.fetch(wants))).rejects.toThrow('nobody has it');
  expect(failing.came).toHaveLength(2);
  const leaving = await subject(1);
  const ending = new AbortController();
  leaving.clock.after(1500, () => ending.abort(new Error('enough')));
  const slow = limitFetchRate(leaving, createRateLimit(leaving.clock, 1000));
  await expect(run(leaving.clock, slow.fetch(wants, { signal: ending.signal }))).rejects.toThrow('enough');
});
