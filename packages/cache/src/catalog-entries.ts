import { ContentError, decodeImageRecord, decodeManifest, encodeImageRecord, encodeManifest } from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId } from '@quarry/content';
import type { Logger } from '@quarry/runtime';
import { manifestKey, namedByKey, namedByPrefix, recordKey } from './database-keys.ts';
import type { Database, DatabaseWrite } from './database.ts';
import { changeUses } from './pack-uses.ts';
import type { UseChange } from './pack-uses.ts';

/**
 * Reads the image catalog's entries from the index, and computes the writes needed for a change. Corrupt entries are
 * skipped because their publishers can resend them. The caller must not modify the catalog between planning a change
 * and writing it.
 */
export interface CatalogEntries {
  /** Returns the image records whose key starts with `prefix`, sorted by ref and publisher. */
  records(prefix: Uint8Array): AsyncIterable<ImageRecord>;
  readonly findManifest: (id: ManifestId) => Promise<Manifest | undefined>;
  countRecords(id: ManifestId): Promise<number>;
  planManifest(manifest: Manifest): Promise<DatabaseWrite[]>;
  /** Plans the removal and addition of records, including the deletion of any manifest that loses its last record. */
  planRecords(change: {
    readonly removed: readonly ImageRecord[];
    readonly added?: ImageRecord;
  }): Promise<DatabaseWrite[]>;
}

export function createCatalogEntries(database: Database, logger: Logger): CatalogEntries {
  const parsed = <T>(parse: () => T, what: string): T | undefined => {
    try {
      return parse();
    } catch (error) {
      if (!(error instanceof ContentError)) throw error;
      logger.error('skipped a corrupt entry in the image catalog', { what, error: error.message });
      return undefined;
    }
  };
  const findManifest: CatalogEntries['findManifest'] = async (id) => {
    const bytes = await database.find(manifestKey(id));
    return bytes && parsed(() => decodeManifest(bytes, id), `manifest ${id}`);
  };
  const countRecords = async (id: ManifestId): Promise<number> =>
    (await Array.fromAsync(database.scan(namedByPrefix(id)))).length;

  return {
    findManifest,
    countRecords,
    async *records(prefix) {
      for await (const { value } of database.scan(prefix)) {
        const record = parsed(() => decodeImageRecord(value), 'image record');
        if (record) yield record;
      }
    },
    async planManifest(manifest) {
      const entry = { key: manifestKey(manifest.id), value: encodeManifest(manifest) };
      const records = await countRecords(manifest.id);
      if (records === 0 || (await findManifest(manifest.id))) return [entry];
      return [entry, ...(await changeUses(database, [{ manifest, records }]))];
    },
    async planRecords({ removed, added }) {
      const writes: DatabaseWrite[] = [];
      const differences = new Map<ManifestId, number>();
      for (const { ref, publisher, manifest } of removed) {
        const key = recordKey(ref, publisher);
        writes.push({ key, value: undefined }, { key: namedByKey(manifest, key), value: undefined });
        differences.set(manifest, (differences.get(manifest) ?? 0) - 1);
      }
      if (added) {
        const key = recordKey(added.ref, added.publisher);
        writes.push({ key, value: encodeImageRecord(added) });
        writes.push({ key: namedByKey(added.manifest, key), value: new Uint8Array(0) });
        differences.set(added.manifest, (differences.get(added.manifest) ?? 0) + 1);
      }
      const changes: UseChange[] = [];
      for (const [id, records] of differences) {
        const manifest = records === 0 ? undefined : await findManifest(id);
        if (manifest) changes.push({ manifest, records });
        if (records < 0 && (await countRecords(id)) <= -records)
          writes.push({ key: manifestKey(id), value: undefined });
      }
      return [...writes, ...(await changeUses(database, changes))];
    },
  };
}
