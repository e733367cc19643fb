import type { ImageRef, ManifestId } from '../../src/ids.ts';
import type { ImageRecord } from '../../src/image-record.ts';
import type { Manifest } from '../../src/manifest.ts';
import type { ImageCatalog } from '../../src/ports/image-catalog.ts';
import { MemoryCacheError } from './memory-cache-error.ts';

export interface MemoryImageCatalog extends ImageCatalog {
  close(): Promise<void>;
}

/** Creates an in-memory ImageCatalog for tests. */
export function createMemoryImageCatalog(): MemoryImageCatalog {
  const manifests = new Map<ManifestId, Manifest>();
  /** The latest record of each publisher, by ref. */
  const records = new Map<ImageRef, Map<string, ImageRecord>>();
  const listeners = new Set<(ref: ImageRef, records: readonly ImageRecord[]) => void>();
  let isClosed = false;

  const enter = (signal?: AbortSignal): void => {
    if (isClosed) throw new MemoryCacheError('CACHE_CLOSED', 'the in-memory catalog is closed: create a new one');
    signal?.throwIfAborted();
  };
  const dropIfUnreferenced = (id: ManifestId): void => {
    for (const published of records.values()) {
      for (const record of published.values()) if (record.manifest === id) return;
    }
    manifests.delete(id);
  };
  const latestFirst = (ref: ImageRef): ImageRecord[] =>
    [...(records.get(ref)?.values() ?? [])].sort(
      (a, b) => b.publishedAtMs - a.publishedAtMs || Buffer.compare(a.publisher, b.publisher),
    );
  const allRecords = (): ImageRecord[] => [...records.values()].flatMap((published) => [...published.values()]);
  const notify = (ref: ImageRef): void => {
    for (const listener of listeners) listener(ref, latestFirst(ref));
  };

  return {
    async putManifest(manifest, { signal } = {}) {
      enter(signal);
      manifests.set(manifest.id, manifest);
    },
    async findManifest(id, { signal } = {}) {
      enter(signal);
      return manifests.get(id);
    },
    async putRecord(record, { signal } = {}) {
      enter(signal);
      const published = records.get(record.ref) ?? new Map<string, ImageRecord>();
      const publisher = Buffer.from(record.publisher).toString('hex');
      const known = published.get(publisher);
      if (known && known.publishedAtMs >= record.publishedAtMs) return false;
      records.set(record.ref, published.set(publisher, record));
      if (known) dropIfUnreferenced(known.manifest);
      notify(record.ref);
      return true;
    },
    async findRecords(ref, { signal } = {}) {
      enter(signal);
      return latestFirst(ref);
    },
    async countUses(packs, { signal } = {}) {
      enter(signal);
      const all = allRecords();
      return packs.map((pack) => all.filter(({ manifest }) => manifests.get(manifest)?.packs.includes(pack)).length);
    },
    async countRecords(id, { signal } = {}) {
      enter(signal);
      return allRecords().filter(({ manifest }) => manifest === id).length;
    },
    async *listRecords({ signal } = {}) {
      enter(signal);
      for (const ref of [...records.keys()].sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)))) {
        for (const record of latestFirst(ref)) {
          enter(signal);
          yield record;
        }
      }
    },
    async removeRecords(ref, { signal, where = () => true } = {}) {
      enter(signal);
      const removed = latestFirst(ref).filter(where);
      const published = records.get(ref);
      for (const record of removed) published?.delete(Buffer.from(record.publisher).toString('hex'));
      if (published?.size === 0) records.delete(ref);
      for (const record of removed) dropIfUnreferenced(record.manifest);
      if (removed.length > 0) notify(ref);
      return removed.length;
    },
    onChange(listener) {
      listeners.add(listener);
      return () => void listeners.delete(listener);
    },
    async close() {
      isClosed = true;
    },
  };
}
