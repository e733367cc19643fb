import { ContentError, decodeImageRecord, decodeManifest, encodeImageRecord, encodeManifest } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, ManifestId } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { createCalls } from './calls.ts';
import { manifestKey, namedByKey, namedByPrefix, recordKey, recordPrefix, refPrefix } from './database-keys.ts';
import type { Database, DatabaseWrite } from './database.ts';
import { closedError } from './errors.ts';

export interface DiskImageCatalog extends ImageCatalog {
  close(): Promise<void>;
}

interface StoredRecord {
  readonly key: Uint8Array;
  readonly record: ImageRecord;
}

/**
 * An ImageCatalog in the index of the store. Changes run one after the other, each in one batch. They are durable by
 * default.
 */
export function createDiskImageCatalog(deps: {
  readonly database: Database;
  readonly logger: Logger;
  readonly directory: string;
}): DiskImageCatalog {
  const { database, logger } = deps;
  const calls = createCalls(() => closedError(deps.directory));
  const changing = createSemaphore(1);
  const listeners = new Set<(ref: ImageRef, records: readonly ImageRecord[]) => void>();
  let closing: Promise<void> | undefined;

  /** Skips damaged entries. They can be fetched again from their publishers. */
  const parsed = <T>(parse: () => T, what: string): T | undefined => {
    try {
      return parse();
    } catch (error) {
      if (!(error instanceof ContentError)) throw error;
      logger.error('skipped a damaged entry of the image catalog', { what, error: error.message });
      return undefined;
    }
  };
  const readRecords = async (prefix: Uint8Array): Promise<StoredRecord[]> => {
    const records: StoredRecord[] = [];
    for await (const { key, value } of database.scan(prefix)) {
      const record = parsed(() => decodeImageRecord(value), 'image record');
      if (record) records.push({ key, record });
    }
    return records;
  };
  const latestFirst = async (ref: ImageRef): Promise<ImageRecord[]> => {
    const records = (await readRecords(refPrefix(ref))).map(({ record }) => record);
    // Records of the same time keep the order of their publishers.
    return records.sort((a, b) => b.publishedAtMs - a.publishedAtMs);
  };
  const emitChange = async (ref: ImageRef): Promise<void> => {
    if (listeners.size === 0) return;
    const records = await latestFirst(ref);
    for (const listener of listeners) listener(ref, records);
  };

  return {
    putManifest: (manifest, { signal, isDurable = true } = {}) =>
      calls.run(signal, async () => {
        const key = manifestKey(manifest.id);
        await database.write([{ key, value: encodeManifest(manifest) }], { isDurable });
      }),
    findManifest: (id, { signal } = {}) =>
      calls.run(signal, async () => {
        const bytes = await database.find(manifestKey(id));
        return bytes && parsed(() => decodeManifest(bytes, id), `manifest ${id}`);
      }),
    putRecord: (record, { signal, isDurable = true } = {}) =>
      calls.run(signal, () =>
        changing.run(async () => {
          const key = recordKey(record.ref, record.publisher);
          const bytes = await database.find(key);
          const known = bytes && parsed(() => decodeImageRecord(bytes), 'image record');
          if (known && known.publishedAtMs >= record.publishedAtMs) return false;
          const isRenamed = known !== undefined && known.manifest !== record.manifest;
          await database.write(
            [
              ...(isRenamed ? await removalOf(database, [{ key, record: known }]) : []),
              { key, value: encodeImageRecord(record) },
              { key: namedByKey(record.manifest, key), value: new Uint8Array(0) },
            ],
            { isDurable },
          );
          await emitChange(record.ref);
          return true;
        }),
      ),
    findRecords: (ref, { signal } = {}) => calls.run(signal, () => latestFirst(ref)),
    async *listRecords({ signal } = {}) {
      calls.check(signal);
      let listed: ImageRef | undefined;
      for await (const { value } of database.scan(recordPrefix)) {
        calls.check(signal);
        const record = parsed(() => decodeImageRecord(value), 'image record');
        if (!record || record.ref === listed) continue;
        listed = record.ref;
        for (const each of await calls.run(signal, () => latestFirst(record.ref))) {
          calls.check(signal);
          yield each;
        }
      }
    },
    removeRecords: (ref, { signal, where = () => true } = {}) =>
      calls.run(signal, () =>
        changing.run(async () => {
          const records = (await readRecords(refPrefix(ref))).filter(({ record }) => where(record));
          if (records.length === 0) return 0;
          await database.write(await removalOf(database, records), { isDurable: true });
          await emitChange(ref);
          return records.length;
        }),
      ),
    onChange(listener) {
      listeners.add(listener);
      return () => void listeners.delete(listener);
    },
    close() {
      closing ??= calls.stop();
      return closing;
    },
  };
}

/** Returns the deletions for `records`: their entries, and manifests that no other record names. */
async function removalOf(database: Database, records: readonly StoredRecord[]): Promise<DatabaseWrite[]> {
  const writes: DatabaseWrite[] = [];
  const naming = new Map<ManifestId, number>();
  for (const { key, record } of records) {
    writes.push({ key, value: undefined }, { key: namedByKey(record.manifest, key), value: undefined });
    naming.set(record.manifest, (naming.get(record.manifest) ?? 0) + 1);
  }
  for (const [manifest, removed] of naming) {
    let named = 0;
    for await (const _ of database.scan(namedByPrefix(manifest))) named += 1;
    if (named > removed) continue;
    writes.push({ key: manifestKey(manifest), value: undefined });
  }
  return writes;
}
