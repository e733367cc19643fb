import { mkdir, open, readFile, rm, writeFile } from 'node:fs/promises';
import { ContentError, decodePackDescriptor, encodePackDescriptor } from '@quarry/content';
import type { PackDescriptor, PackId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import { PRIVATE_FILE, descriptorFile, packDirectory } from './cache-directory.ts';

/**
 * Stores pack descriptors on disk, with an in-memory cache. Writes need no atomic rename, because a partially written
 * file is detected by its digest.
 */
export interface DescriptorFiles {
  /** Returns the descriptor if it is in memory, without reading from disk. */
  peek(id: PackId): PackDescriptor | undefined;
  /** @throws ContentError if the file does not match its digest, or a system error such as `ENOENT` */
  load(id: PackId): Promise<PackDescriptor>;
  /** The file is not durable until `sync` is called. */
  write(descriptor: PackDescriptor): Promise<void>;
  sync(id: PackId): Promise<void>;
  remove(id: PackId): Promise<void>;
}

export function createDescriptorFiles(options: {
  readonly packs: string;
  readonly cacheBytes: number;
}): DescriptorFiles {
  const { packs, cacheBytes } = options;
  /** LRU cache, least recently used first. */
  const cache = new Map<PackId, PackDescriptor>();
  /**
   * Descriptors that callers still hold, even if evicted from `cache`. Without this map, a large download would load
   * the same descriptor into memory many times.
   */
  const inUse = new Map<PackId, WeakRef<PackDescriptor>>();
  const collected = new FinalizationRegistry<PackId>((id) => {
    if (!inUse.get(id)?.deref()) inUse.delete(id);
  });
  const loading = new Map<PackId, Promise<PackDescriptor>>();
  let cachedBytes = 0;

  const forget = (id: PackId): void => {
    const known = cache.get(id);
    if (!known) return;
    cache.delete(id);
    cachedBytes -= memoryBytes(known);
  };
  const keep = (descriptor: PackDescriptor): void => {
    forget(descriptor.id);
    cache.set(descriptor.id, descriptor);
    inUse.set(descriptor.id, new WeakRef(descriptor));
    collected.register(descriptor, descriptor.id);
    cachedBytes += memoryBytes(descriptor);
    for (const id of cache.keys()) {
      if (cachedBytes <= cacheBytes) return;
      forget(id);
    }
  };
  const peek = (id: PackId): PackDescriptor | undefined => {
    const known = cache.get(id);
    if (known) {
      cache.delete(id);
      cache.set(id, known);
    }
    return known ?? inUse.get(id)?.deref();
  };
  const read = async (id: PackId): Promise<PackDescriptor> => {
    const descriptor = decodePackDescriptor(await readFile(descriptorFile(packs, id)), id);
    keep(descriptor);
    return descriptor;
  };

  return {
    peek,
    async load(id) {
      const known = peek(id);
      if (known) return known;
      const running = loading.get(id) ?? read(id).finally(() => loading.delete(id));
      loading.set(id, running);
      return await running;
    },
    async write(descriptor) {
      await mkdir(packDirectory(packs, descriptor.id), { recursive: true, mode: 0o700 });
      const bytes = encodePackDescriptor(descriptor);
      await writeFile(descriptorFile(packs, descriptor.id), bytes, { mode: PRIVATE_FILE });
      keep(descriptor);
    },
    async sync(id) {
      await using handle = await open(descriptorFile(packs, id), 'r+');
      await handle.sync();
    },
    async remove(id) {
      forget(id);
      inUse.delete(id);
      await rm(descriptorFile(packs, id), { force: true });
    },
  };
}

/** Estimates a descriptor's memory use, including the object overhead that dominates for small descriptors. */
function memoryBytes(descriptor: PackDescriptor): number {
  return descriptor.digests.byteLength + descriptor.offsets.byteLength + 1024;
}

/**
 * Whether an error from `load` proves that the descriptor is missing or corrupt. After other errors it may be intact.
 */
export function isDescriptorLost(error: unknown): boolean {
  return error instanceof ContentError || errorCode(error) === 'ENOENT';
}
