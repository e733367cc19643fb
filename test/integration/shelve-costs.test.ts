// Measures the work that a shelve causes on its host, and that signing the snapshot causes on the seeder. None of the
// counts depends on machine speed. The lower bounds prove that the counters work.
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import {
  createCluster,
  daemonScript,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  usageOfThreads,
  type RunningProcess,
} from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { startSmallGlance } from './support/small-glance.ts';

const MIB = 2 ** 20;
/**
 * Large enough to be hashed on a worker thread. A seeder hashes images of up to 32 MiB on its main thread, because a
 * worker would cost more.
 */
const IMAGE_BYTES = 96 * MIB;
/** Allowance for manifests, messages, and the chunks that the seeder inspects for raw conversion. */
const OVERHEAD_BYTES = IMAGE_BYTES / 8;

async function countsOf(process: RunningProcess, report: number) {
  const numbersOf = async (word: string): Promise<number[]> =>
    (await process.findLine((text) => text.startsWith(`${word} ${report} `))).split(' ').slice(2).map(Number);
  process.signal('SIGUSR2');
  const [[hashed = NaN, sha512 = NaN, mainHashed = NaN], [mainCopied = NaN]] = await Promise.all([
    numbersOf('hashed'),
    numbersOf('copied'),
  ]);
  const mainRead = (await usageOfThreads(process.pid)).find(({ name }) => name === 'main')?.readBytes ?? NaN;
  return { hashed, sha512, mainHashed, mainCopied, mainRead };
}

type Counts = Awaited<ReturnType<typeof countsOf>>;

/** Resolves to a function that returns how much each counter has increased since this call. */
async function startCounting(process: RunningProcess): Promise<() => Promise<Counts>> {
  const before = await countsOf(process, 1);
  return async () => {
    const counts = await countsOf(process, 2);
    for (const name of Object.keys(counts) as (keyof Counts)[]) counts[name] -= before[name];
    return counts;
  };
}

test.for([
  { cache: 'enough space', flags: [] },
  { cache: 'no space', flags: ['--cache-size', '16MiB'] },
])(
  'hashes a snapshot once on its host, and keeps its data off the main thread of a seeder with $cache',
  async ({ flags }) => {
    const hooks = ['hashes', 'copies'].map(
      (what) => `--import=${join(import.meta.dirname, `support/count-${what}.ts`)}`,
    );
    const glance = await startSmallGlance([]);
    onTestFinished(() => glance.stop());
    const cluster = await createCluster({ command: [...hooks, daemonScript] });
    onTestFinished(() => cluster.stop());
    const seeder = await startGlanceSeeder(cluster, glance.url, { flags });
    const host = await startGatewayNode(cluster, 'host', glance.url, seeder.joining);
    const countHost = await startCounting(host.process);
    const countSeeder = await startCounting(seeder.member().process);

    const id = glance.queueSnapshot();
    const body = randomBytes(IMAGE_BYTES);
    body.set([0x55, 0xaa], 510); // a boot sector signature, so that the image is chunked as a disk
    expect((await fetch(`${host.url}/v2/images/${id}/file`, { method: 'PUT', body })).status).toBe(204);
    await hasSigned(host, [id]);
    const onHost = await countHost();
    const onSeeder = await countSeeder();

    expect(await seeder.countSigned()).toEqual({ offered: 1, adopted: 0, chunked: 0 });
    expect.soft(onHost).toMatchObject({ sha512: 0, mainHashed: 0 });
    expect.soft(onHost.hashed).toBeGreaterThanOrEqual(IMAGE_BYTES);
    expect.soft(onHost.hashed).toBeLessThan(IMAGE_BYTES + OVERHEAD_BYTES);
    expect.soft(onHost.mainRead).toBeGreaterThanOrEqual(IMAGE_BYTES);
    expect.soft(onHost.mainCopied).toBeGreaterThan(0);

    expect.soft(onSeeder.sha512).toBe(IMAGE_BYTES);
    expect.soft(onSeeder.mainHashed).toBeLessThan(OVERHEAD_BYTES);
    expect.soft(onSeeder.mainRead).toBeLessThan(OVERHEAD_BYTES);
    expect.soft(onSeeder.mainCopied).toBeLessThan(OVERHEAD_BYTES);
  },
);
