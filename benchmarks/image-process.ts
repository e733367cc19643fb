// Runs one ingest or rebuild, and prints a Sample as JSON. The first argument is an ImageJob in JSON.
import { generateKeyPairSync, sign } from 'node:crypto';
import { basename, dirname, join } from 'node:path';
import { imageRef, publicScope } from '@quarry/content';
import type { Signer } from '@quarry/content';
import { createCompute, ingestImage, openSparse, writeCachedImage } from '@quarry/image';
import { createDirectoryOrigin } from '@quarry/origin';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import type { DiskCache } from '@quarry/cache';
import { warm, warmAll } from './files.ts';

export interface ImageJob {
  readonly operation: 'ingest' | 'rebuild';
  /** The cache directory. */
  readonly cache: string;
  /** The image file to ingest, or the output path for a rebuild. */
  readonly path: string;
}

const { signal } = new AbortController();
const job = JSON.parse(process.argv[2] ?? '') as ImageJob;

function createSigner(): Signer {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const raw = publicKey.export({ format: 'der', type: 'spki' }).subarray(-32);
  return { publicKey: new Uint8Array(raw), sign: async (bytes) => sign(null, bytes, privateKey) };
}

const compute = createCompute({ clock: systemClock });

async function ingest({ packs: cache, images: catalog }: DiskCache, path: string): Promise<void> {
  const origin = createDirectoryOrigin({ clock: systemClock }, { directory: dirname(path) });
  const image = await origin.describe(imageRef(basename(path)));
  const deps = { cache, catalog, signer: createSigner(), clock: systemClock, logger: silentLogger, compute };
  const pool = compute.blocks.openPool();
  const source = { ...(await openSparse(origin, image, { pool })), pool, imageBytes: image.imageBytes };
  await ingestImage(deps, { ...source, ref: image.ref, dedupScope: publicScope });
  await origin.close();
}

/** Rebuilds the only image in this cache. */
async function rebuild({ packs: cache, images: catalog }: DiskCache, path: string): Promise<void> {
  for await (const record of catalog.listRecords()) {
    const manifest = await catalog.findManifest(record.manifest);
    if (!manifest) throw new Error(`manifest ${record.manifest} is missing from the cache`);
    const deps = { cache, random: systemRandom, logger: silentLogger, compute };
    return await writeCachedImage(deps, manifest, path);
  }
  throw new Error('cannot rebuild an image: nothing was ingested into this cache');
}

const cache = await createDiskCache({ clock: systemClock, logger: silentLogger }, { directory: job.cache });
await (job.operation === 'ingest' ? warm(job.path, signal) : warmAll(join(job.cache, 'packs'), signal));
const cpuBefore = process.cpuUsage();
const startMs = systemClock.now();
await (job.operation === 'ingest' ? ingest(cache, job.path) : rebuild(cache, job.path));
const seconds = (systemClock.now() - startMs) / 1000;
const { user, system } = process.cpuUsage(cpuBefore);
const peakRssMiB = process.resourceUsage().maxRSS / 1024;
console.log(JSON.stringify({ seconds, cpuSeconds: (user + system) / 1e6, peakRssMiB }));
await compute.close();
await cache.close();
