// Compares the bytes that a node downloads for a related image with an independent count.
import { generateKeyPairSync, sign } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { imageRef, publicScope } from '@quarry/content';
import type { Signer } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { ingestImage } from '@quarry/image';
import type { IngestReport } from '@quarry/image';
import { countWrongBytes, createCluster, type Cluster, type Member } from '@quarry/rig';
import { silentLogger, systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { makeCorpus } from '../corpus/make-corpus.ts';
import { uniqueBytes } from '../dedup/unique-chunks.ts';
import { describeWith } from '../setup/describe-with.ts';

/** Fetching entire pieces instead of only the missing chunks would exceed this tolerance. */
const TOLERANCE = 0.02;

describeWith(['e2fsprogs', 'qemu-utils'], 'deduplication of related disk images', () => {
  let cluster: Cluster;
  let seeder: Member;
  const pathOf = (image: string): string => join(cluster.root, 'store', image);

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    await makeCorpus({ dir: join(cluster.root, 'store'), scale: 1, seed: 1 });
    seeder = await cluster.startSeeder([join(cluster.root, 'store')]);
  });
  afterAll(() => cluster?.stop());

  test.for([
    { held: ['base.qcow2'], wanted: 'light.qcow2', chunker: 'fixed-64k' },
    { held: ['base.qcow2', 'app.qcow2'], wanted: 'app2.qcow2', chunker: 'fixed-64k' },
    { held: ['base.raw'], wanted: 'app2.qcow2', chunker: 'fixed-64k' },
    { held: ['base.c.qcow2'], wanted: 'app.c.qcow2', chunker: 'cdc-64k' },
  ] as const)('ingesting $wanted after $held adds exactly the independently counted unique bytes', async (choice) => {
    const { held, wanted, chunker } = choice;
    const expected = await uniqueBytes(held.map(pathOf), pathOf(wanted), chunker);
    const report = await ingestAll([...held, wanted].map(pathOf));
    expect(report.chunker).toBe(chunker);
    expect(expected.bytes).toBeGreaterThan(0);
    expect(report.newBytes).toBe(expected.bytes);
  });

  test.for([
    { held: 'base.raw', wanted: 'app.qcow2', chunker: 'fixed-64k' },
    { held: 'base.c.qcow2', wanted: 'app.c.qcow2', chunker: 'cdc-64k' },
  ] as const)('a node that holds $held fetches at most 2% more than the unique bytes of $wanted', async (choice) => {
    const { held, wanted, chunker } = choice;
    const node = await cluster.startNode(wanted, ['--bootstrap', seeder.address]);
    const destination = join(node.directory, 'fetched');
    await fetchImage(node.client, { image: held, destination: join(node.directory, 'held') });
    const { bytesBySource } = await fetchImage(node.client, { image: wanted, destination });
    const expected = await uniqueBytes([pathOf(held)], pathOf(wanted), chunker);
    const fetched = bytesBySource.peer + bytesBySource.seeder + bytesBySource.origin;
    expect(fetched).toBeLessThanOrEqual((1 + TOLERANCE) * expected.bytes);
    // The first download fetched entire segments, which can include chunks of the second image.
    expect(fetched).toBeGreaterThan(0.9 * expected.bytes);
    expect(await countWrongBytes(pathOf(wanted), destination)).toBe(0);
    await node.process.stop();
  });
});

/** Ingests images sequentially into one cache, and returns the report for the last image. */
async function ingestAll(paths: readonly string[]): Promise<IngestReport> {
  const cache = createMemoryPackCache();
  const deps = {
    cache,
    catalog: createMemoryImageCatalog(),
    signer: createSigner(),
    clock: systemClock,
    logger: silentLogger,
  };
  let report: IngestReport | undefined;
  try {
    for (const path of paths) {
      const { size: imageBytes } = await stat(path);
      const source = { ref: imageRef(path), dedupScope: publicScope, bytes: createReadStream(path), imageBytes };
      ({ report } = await ingestImage(deps, source));
    }
  } finally {
    await cache.close();
  }
  if (!report) throw new Error('no image to ingest');
  return report;
}

function createSigner(): Signer {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  return {
    publicKey: new Uint8Array(publicKey.export({ format: 'der', type: 'spki' }).subarray(-32)),
    sign: async (bytes) => new Uint8Array(sign(null, bytes, privateKey)),
  };
}
