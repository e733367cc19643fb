import type { ImageCatalog, ImageRecord, ImageRef } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { createCalls } from './calls.ts';
import { createCatalogEntries } from './catalog-entries.ts';
import { recordKey, recordPrefix, refPrefix } from './database-keys.ts';
import type { Database } from './database.ts';
import { closedError } from './errors.ts';
import { readUses, repairUses } from './pack-uses.ts';

export interface DiskImageCatalog extends ImageCatalog {
  close(): Promise<void>;
}

/**
 * An ImageCatalog stored in the cache's index. Changes are serialized, and each is written as one atomic batch. They
 * are durable by default.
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
  const entries = createCatalogEntries(database, logger);
  /** The value of `database.damage` when the pack use counts were last validated. A change triggers revalidation. */
  let checked: Pick<Database, 'damage'> | undefined;

  /** Runs `work` exclusively, after validating the pack use counts and rebuilding them if necessary. */
  const exclusively = <T>(signal: AbortSignal | undefined, work: () => Promise<T>): Promise<T> =>
    calls.run(signal, () =>
      changing.run(async () => {
        while (!checked || checked.damage !== database.damage) {
          const { damage } = database;
          await repairUses(database, await Array.fromAsync(entries.records(recordPrefix)), entries.findManifest);
          checked = { damage };
        }
        return await work();
      }),
    );
  const recordsOf = async (ref: ImageRef): Promise<ImageRecord[]> =>
    latestFirst(await Array.fromAsync(entries.records(refPrefix(ref))));
  const emitChange = async (ref: ImageRef): Promise<void> => {
    if (listeners.size === 0) return;
    const records = await recordsOf(ref);
    for (const listener of listeners) listener(ref, records);
  };

  return {
    putManifest: (manifest, { signal, isDurable = true } = {}) =>
      exclusively(signal, async () => database.write(await entries.planManifest(manifest), { isDurable })),
    findManifest: (id, { signal } = {}) => calls.run(signal, () => entries.findManifest(id)),
    putRecord: (record, { signal, isDurable = true } = {}) =>
      exclusively(signal, async () => {
        const removed = await Array.fromAsync(entries.records(recordKey(record.ref, record.publisher)));
        if (removed.some(({ publishedAtMs }) => publishedAtMs >= record.publishedAtMs)) return false;
        await database.write(await entries.planRecords({ removed, added: record }), { isDurable });
        await emitChange(record.ref);
        return true;
      }),
    findRecords: (ref, { signal } = {}) => calls.run(signal, () => recordsOf(ref)),
    async *listRecords({ signal } = {}) {
      calls.check(signal);
      const ofOneRef: ImageRecord[] = [];
      for await (const record of entries.records(recordPrefix)) {
        calls.check(signal);
        if (record.ref !== ofOneRef[0]?.ref) yield* latestFirst(ofOneRef.splice(0));
        ofOneRef.push(record);
      }
      yield* latestFirst(ofOneRef);
    },
    countRecords: (id, { signal } = {}) => calls.run(signal, () => entries.countRecords(id)),
    countUses: (packs, { signal } = {}) => exclusively(signal, () => readUses(database, packs)),
    removeRecords: (ref, { signal, where = () => true } = {}) =>
      exclusively(signal, async () => {
        const removed = (await recordsOf(ref)).filter((record) => where(record));
        if (removed.length === 0) return 0;
        await database.write(await entries.planRecords({ removed }), { isDurable: true });
        await emitChange(ref);
        return removed.length;
      }),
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

/** Sorts records newest first. The sort is stable, so records with the same timestamp stay in publisher order. */
function latestFirst(records: readonly ImageRecord[]): ImageRecord[] {
  return records.toSorted((a, b) => b.publishedAtMs - a.publishedAtMs);
}
