import { createCipheriv } from 'node:crypto';
import { lstat, mkdir, readdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { dedupScope, imageRef, publicScope } from '@quarry/content';
import type { ImageRecord, Manifest } from '@quarry/content';
import { type ImageFile, openImageFile } from '@quarry/download';
import { ingestImage } from '@quarry/image';
import { systemClock } from '@quarry/runtime';
import { createDiskCache, type DiskCache } from '@quarry/cache';
import { connect } from '../../../image/test/support/fetch-node.ts';
import { collect, streamOf } from '../../../image/test/support/streams.ts';
import { createTestNode, type TestNode } from '../../../image/test/support/test-node.ts';
import { downloadBaseFile } from '../../../nova/src/prepare/whole-base-file.ts';

export const CHUNK = 65536;

export interface RawImage {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  readonly bytes: Buffer;
}

/** Returns `count` consecutive integers, starting at `first`. */
export function numbers(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

/**
 * Publishes a raw image in which each chunk's contents are derived from its number in `chunks`. The number 0 yields a
 * chunk of zeros.
 */
export async function publishRawImage(
  seeder: TestNode,
  name: string,
  chunks: readonly number[],
  project?: string,
): Promise<RawImage> {
  const zeros = Buffer.alloc(CHUNK);
  const chunkOf = (number: number): Buffer => {
    const bytes = createCipheriv('aes-128-ctr', String(number).padStart(16), zeros.subarray(0, 16)).update(zeros);
    bytes.writeUInt16BE(0x55aa, 510); // a boot signature selects fixed 64 KiB chunking
    return number === 0 ? zeros : bytes;
  };
  const bytes = Buffer.concat(chunks.map(chunkOf));
  const source = {
    ref: imageRef(name),
    dedupScope: project ? dedupScope(project) : publicScope,
    bytes: streamOf(bytes),
  };
  const { record, manifest } = await ingestImage(seeder, { ...source, imageBytes: bytes.length });
  return { record, manifest, bytes };
}

/**
 * Publishes a public image with repeated chunks, an update of it, and a private snapshot. Each contains 20 chunks of
 * zeros.
 */
export async function publishRelatedRawImages(seeder: TestNode): Promise<readonly [RawImage, RawImage, RawImage]> {
  const zeros = Array.from({ length: 20 }, () => 0);
  return [
    await publishRawImage(seeder, 'debian', [...numbers(1, 12), ...zeros, ...numbers(13, 8), 3, 4]),
    await publishRawImage(seeder, 'update', [...numbers(1, 10), ...zeros, ...numbers(101, 6)]),
    await publishRawImage(seeder, 'snapshot', [...numbers(201, 4), ...numbers(5, 16), ...zeros], 'project:a'),
  ];
}

/**
 * A compute host under `root`, with a real cache, Nova's `_base` directory, and a swarm backed by the seeder's cache.
 */
export interface RawFileHost {
  readonly cache: DiskCache;
  readonly directory: string;
  /**
   * Downloads the complete base file, moves it to `name` in `_base`, and returns its path. Calls `onFetch` before each
   * fetch.
   */
  place(rawImage: RawImage, name: string, onFetch?: () => void): Promise<string>;
  /** Creates the raw image's file, so that chunks downloaded afterwards are written to it. */
  begin(rawImage: RawImage): Promise<void>;
  /** Downloads these chunks of the raw image, as a lazy file or an unshelve does. */
  read(rawImage: RawImage, chunks: readonly number[]): Promise<Buffer>;
  open(rawImage: RawImage): ImageFile;
}

export async function openRawFileHost(
  seeder: TestNode,
  root: string,
  base: string = join(root, '_base'),
): Promise<RawFileHost> {
  const directory = join(base, 'quarry');
  await mkdir(directory, { recursive: true });
  const bare = { ...createTestNode(), clock: systemClock };
  const cache = await createDiskCache(bare, { directory: join(root, 'cache'), reserveBytes: 0 });
  const node = { ...createTestNode(), cache: cache.packs, catalog: cache.images };
  const deps = { ...connect(node, [seeder], [seeder]), clock: systemClock };
  return {
    cache,
    directory,
    async place(rawImage, name, onFetch) {
      const fetch: typeof deps.swarm.fetch = (wants, options) => {
        onFetch?.();
        return deps.swarm.fetch(wants, options);
      };
      const path = await downloadBaseFile({ ...deps, swarm: { ...deps.swarm, fetch } }, rawImage, { directory });
      await rename(path, join(base, name));
      return join(base, name);
    },
    open: (rawImage) => openImageFile(deps, rawImage),
    async begin(rawImage) {
      await using file = openImageFile(deps, rawImage, { cacheFile: { directory } });
      await file.describe();
    },
    async read(rawImage, chunks) {
      await using file = openImageFile(deps, rawImage);
      await file.describe();
      return await collect(file.read(chunks.map((chunk) => ({ from: chunk * CHUNK, to: (chunk + 1) * CHUNK }))));
    },
  };
}

/** Returns the disk space used by the packs and all files in `_base`. Hard links to a file are counted once. */
export async function dataBytesBelow(root: string): Promise<number> {
  const bytes = new Map<number, number>();
  for (const name of await readdir(root, { recursive: true })) {
    const stats = /^_base|\.pack$|\.image$/.test(name) ? await lstat(join(root, name)) : undefined;
    if (stats?.isFile()) bytes.set(stats.ino, 512 * stats.blocks);
  }
  return bytes.values().reduce((sum, each) => sum + each, 0);
}
