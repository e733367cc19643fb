import { existsSync, statfsSync } from 'node:fs';
import { mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { chunkOffset } from '@quarry/content';
import type { PackId, PackCache } from '@quarry/content';
import { silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import type { DiskCache, CacheOptions } from '@quarry/cache';

/**
 * Puts test caches in memory if there is enough space. Syncing to a real disk would dominate the run time, and is
 * unnecessary because power failures are simulated.
 */
export function parentDirectory(): string {
  if (!existsSync('/dev/shm')) return tmpdir();
  const { bavail, bsize } = statfsSync('/dev/shm');
  return bavail * bsize >= 2 ** 30 ? '/dev/shm' : tmpdir();
}

export const deps = { clock: systemClock, logger: silentLogger };

/** A cache in its own temporary directory, which can be closed and reopened. */
export interface TemporaryCache {
  readonly directory: string;
  readonly cache: DiskCache;
  reopen(): Promise<DiskCache>;
  dispose(): Promise<void>;
}

export async function temporaryCache(options: Omit<CacheOptions, 'directory'> = {}): Promise<TemporaryCache> {
  const directory = await mkdtemp(join(parentDirectory(), 'quarry-cache-'));
  let cache = await createDiskCache(deps, { directory, ...options });
  return {
    directory,
    get cache() {
      return cache;
    },
    async reopen() {
      await cache.close();
      cache = await createDiskCache(deps, { directory, ...options });
      return cache;
    },
    async dispose() {
      await cache.close();
      await rm(directory, { recursive: true, force: true });
    },
  };
}

export function packPath(directory: string, id: PackId): string {
  return join(directory, 'packs', id.slice(0, 2), `${id}.pack`);
}

/** Corrupts a chunk by inverting its first byte directly in the pack file, bypassing the cache. */
export async function damageChunk(directory: string, cache: PackCache, id: PackId, chunk: number): Promise<void> {
  const descriptor = await cache.findPack(id);
  if (!descriptor) throw new TypeError(`unknown pack ${id}`);
  const file = await open(packPath(directory, id), 'r+');
  try {
    const byte = new Uint8Array(1);
    const position = chunkOffset(descriptor, chunk);
    await file.read(byte, 0, 1, position);
    await file.write(Uint8Array.of((byte[0] ?? 0) ^ 0xff), 0, 1, position);
  } finally {
    await file.close();
  }
}
