import { mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { chunksOf } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { createSeededRandom } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { expect, test } from 'vitest';
import { startChild } from './processes/child.ts';
import { CRASH_PACKS, crashPackOptions } from './processes/crash-packs.ts';
import { deps, parentDirectory } from './temporary-cache.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

const KILLS = propertyRuns(20);
const seed = Number(process.env.QUARRY_SEED ?? 20_260_101);

/** Maps each pack ID to a hex bitmap of the chunks that the killed process reported as durable. */
type Durable = Map<string, string>;

/**
 * Starts a writer process on the cache directory and kills it after `lineCount` lines of output. Records in `durable`
 * and `discarded` the state that must survive the crash.
 */
async function workUntilKilled(
  directory: string,
  childSeed: number,
  lineCount: number,
  durable: Durable,
  discarded: Set<string>,
): Promise<void> {
  const child = startChild('./write-until-killed.ts', [directory, String(childSeed)]);
  let left = lineCount;
  for await (const line of child.lines) {
    const [kind, ...rest] = line.split(' ');
    if (kind === 'absent') durable.delete(rest[0] ?? '');
    if (kind === 'discarded') discarded.add(rest[0] ?? '');
    if (kind === 'adding') discarded.delete(rest[0] ?? '');
    if (kind === 'durable') {
      durable.clear();
      for (const entry of rest) durable.set(...(entry.split(':') as [string, string]));
    }
    left -= 1;
    if (left === 0) child.process.kill('SIGKILL');
  }
  const { errors } = await child.closed;
  expect(errors).toBe('');
  expect(child.process.signalCode).toBe('SIGKILL');
}

test(`recovers from ${KILLS} random kills without corrupt chunks, lost synced chunks or resurrected packs`, async () => {
  const random = createSeededRandom(seed);
  const samples = Array.from({ length: CRASH_PACKS }, (_, i) => samplePack(crashPackOptions(i)));
  const directory = await mkdtemp(join(parentDirectory(), 'quarry-crash-'));
  const durable: Durable = new Map();
  let discardedPacks = 0;
  let compared = 0;
  try {
    for (let kill = 0; kill < KILLS; kill += 1) {
      const discarded = new Set<string>();
      await workUntilKilled(directory, seed + kill, 1 + Math.floor(random.next() * 120), durable, discarded);
      const cache = await createDiskCache(deps, { directory });
      const { packs } = cache;
      for (const [id, hex] of durable) {
        const bits = packs.present(
          samples.find(({ descriptor }) => descriptor.id === id)?.descriptor.id ?? never(),
        )?.bits;
        const missing = [...Buffer.from(hex, 'hex')].filter((byte, i) => byte & ~(bits?.[i] ?? 0));
        expect(missing, `kill ${kill}, seed ${seed}: synced chunks of ${id} are missing`).toEqual([]);
      }
      for (const sample of samples) {
        const { descriptor } = sample;
        const present = packs.present(descriptor.id);
        for (const index of present ? chunksOf(present) : []) {
          const bytes = await packs.readChunks(descriptor.id, index, 1);
          compared += 1;
          expect(
            Buffer.compare(bytes, sample.chunk(index)),
            `kill ${kill}, seed ${seed}: chunk ${index} is corrupt`,
          ).toBe(0);
        }
      }
      const report = await packs.verify();
      expect(report.badChunks).toEqual([]);
      for (const { descriptor } of samples) {
        if (!discarded.has(descriptor.id)) continue;
        discardedPacks += 1;
        expect(
          packs.present(descriptor.id),
          `kill ${kill}, seed ${seed}: discarded pack ${descriptor.id} reappeared`,
        ).toBeUndefined();
        expect(report.strayFiles.filter((path) => path.includes(descriptor.id))).toEqual([]);
      }
      await cache.close();
    }
    expect(compared).toBeGreaterThan(200);
    expect(discardedPacks).toBeGreaterThan(0);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
});

function never(): never {
  throw new Error('the child process reported an unknown pack');
}
