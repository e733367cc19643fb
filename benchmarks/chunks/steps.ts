// The child process of the `chunks` benchmark. It takes a directory and a chunk count as arguments, and prints JSON.
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createManifestBuilder, dedupScope, fixed64k, limits } from '@quarry/content';
import type { Manifest, PackStage, PackCache } from '@quarry/content';
import { createCompute } from '@quarry/image';
import { silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { digestOfContent } from '../../packages/download/src/images/digest-of-content.ts';
import { ChunkPacker } from '../../packages/image/src/ingest/chunk-packer.ts';
import { reorderChunks } from '../../packages/seeder/src/raw-images/reorder-chunks.ts';

export interface StepStats {
  readonly name: string;
  readonly cpuSeconds: number;
  /**
   * Peak anonymous memory of the process. Memory-mapped index files are excluded, because the kernel can reclaim them.
   */
  readonly peakBytes: number;
  /** Heap and buffer memory at the end of the step, after garbage collection. */
  readonly liveBytes: number;
}

const CHUNK_BYTES = limits.fixedChunkBytes;
/** Each run of this many chunks is followed by a zero chunk, so the manifest has about one extent per 2 MiB. */
const RUN_CHUNKS = 64;
const TABLE_ENTRIES = CHUNK_BYTES / 8;
const SAMPLE_MS = 20;
const project = dedupScope('project:one');
const steps: StepStats[] = [];

async function measure<T>(name: string, work: () => Promise<T>): Promise<T> {
  let peakBytes = 0;
  const sample = (): void => {
    const [, kib] = /RssAnon:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8')) ?? [];
    peakBytes = Math.max(peakBytes, 1024 * Number(kib));
  };
  const timer = setInterval(sample, SAMPLE_MS);
  const before = process.cpuUsage();
  const result = await work().finally(() => clearInterval(timer));
  const { user, system } = process.cpuUsage(before);
  sample();
  await globalThis.gc?.({ type: 'major', execution: 'async' });
  globalThis.gc?.(); // buffers are only freed by the second collection
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  steps.push({ name, cpuSeconds: (user + system) / 1e6, peakBytes, liveBytes: heapUsed + arrayBuffers });
  return result;
}

/** Writes only the pack descriptors and the index to the cache, because the chunk data would not fit on the disk. */
async function ingest(packs: PackCache, chunkCount: number): Promise<Manifest> {
  const stage: PackStage = { async append() {}, finish: (pack) => packs.addPack(pack), async discard() {} };
  const cache = { ...packs, stagePack: async () => stage };
  const digests = async ({ length }: readonly Uint8Array[]) => randomBytes(length * limits.digestBytes);
  const compute = { ...createCompute({ maxThreads: 0 }), digests };
  const packer = new ChunkPacker({ cache, compute }, { dedupScope: project, seed: randomBytes(limits.digestBytes) });
  const run = Array.from({ length: RUN_CHUNKS }, () => new Uint8Array(CHUNK_BYTES));
  await measure('chunk and cache', async () => {
    for (let added = 0; added < chunkCount; added += RUN_CHUNKS) {
      packer.add(run);
      await packer.endBatch(() => {}, CHUNK_BYTES);
      // Yield as a real upload does while it waits for data. Otherwise, the cache could not keep up.
      await new Promise((resolve) => setImmediate(resolve));
    }
  });
  return await measure('build the manifest', async () => {
    const builder = createManifestBuilder({ dedupScope: project, chunker: fixed64k });
    await packer.finish(builder);
    return builder.build();
  });
}

/**
 * Generates one cluster of a qcow2 file that is laid out as header, L1 table, all L2 tables, and then the guest data in
 * order.
 */
function qcow2Cluster(index: number, fileBytes: number): Buffer {
  const tables = Math.ceil(fileBytes / CHUNK_BYTES / TABLE_ENTRIES);
  const firstData = 2 + tables;
  const dataClusters = fileBytes / CHUNK_BYTES - firstData;
  const bytes = Buffer.alloc(CHUNK_BYTES);
  const pointAt = (first: number, count: number): void => {
    for (let entry = 0; entry < Math.min(count, TABLE_ENTRIES); entry += 1)
      bytes.writeBigUInt64BE(BigInt((first + entry) * CHUNK_BYTES), 8 * entry);
  };
  if (index === 0) {
    // Header fields by offset: magic, version, cluster bits, L1 table size and offset, refcount table offset and size,
    // refcount order, and header length.
    const words = { 0: 0x514649fb, 4: 3, 20: 16, 36: tables, 44: CHUNK_BYTES, 52: CHUNK_BYTES, 56: 1, 96: 4, 100: 104 };
    for (const [at, word] of Object.entries(words)) bytes.writeUInt32BE(word, Number(at));
    bytes.writeBigUInt64BE(BigInt(dataClusters * CHUNK_BYTES), 24);
  } else if (index === 1) pointAt(2, tables);
  else pointAt(firstData + (index - 2) * TABLE_ENTRIES, dataClusters - (index - 2) * TABLE_ENTRIES);
  return bytes;
}

const [directory = '', chunkCount] = process.argv.slice(2);
const deps = { clock: systemClock, logger: silentLogger };
const cache = await measure('open an empty cache', () =>
  createDiskCache(deps, { directory: join(directory, 'cache') }),
);
const manifest = await ingest(cache.packs, Number(chunkCount));
await measure('save the manifest', () => cache.images.putManifest(manifest));
await measure('digest the offered data', () => digestOfContent(cache.packs, manifest));
await measure('build the raw image', () =>
  reorderChunks(randomBytes(limits.digestBytes), manifest, async (offset, length) =>
    qcow2Cluster(offset / CHUNK_BYTES, manifest.imageBytes).subarray(0, length),
  ),
);
await measure('load all descriptors', () => Array.fromAsync(manifest.packs, (pack) => cache.packs.findPack(pack)));
await cache.close();
console.log(JSON.stringify(steps));
