import type { PackId } from '@quarry/content';
import { createDirectoryOperations, createSemaphore } from '@quarry/runtime';
import type { Clock, DirectoryOperations, Logger } from '@quarry/runtime';
import { createChunkIndex } from './chunk-index.ts';
import { packOfKey, unindexedPrefix } from './database-keys.ts';
import type { Database } from './database.ts';
import { createDescriptorFiles } from './descriptor-files.ts';
import type { CacheSettings } from './cache-settings.ts';
import { evictPacks } from './evict-packs.ts';
import { createFreeSpace } from './free-space.ts';
import { createHandlePool } from './handle-pool.ts';
import { openImageDirectories } from './image-directories.ts';
import { createImageSweeper } from './image-sweeper.ts';
import { createPackLifecycle } from './pack-lifecycle.ts';
import { createPackMarks } from './pack-marks.ts';
import { createPackReader } from './pack-reader.ts';
import { createPackTable } from './pack-table.ts';
import { createPieceWriter } from './piece-writer.ts';
import { openPinsAndReferences } from './pins-and-references.ts';
import { createRecency } from './recency.ts';
import { recoverPacks } from './recover-packs.ts';
import { createSourceFiles } from './source-files.ts';
import type { CacheDirectory } from './cache-directory.ts';
import { createListeners } from './cache-parts.ts';
import type { PackCacheParts } from './cache-parts.ts';
import { createSyncBatcher } from './sync-batcher.ts';
import { verifyPacks } from './verify-packs.ts';

export interface PackCachePartsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly database: Database;
  readonly directory: CacheDirectory;
  readonly directoryOperations?: DirectoryOperations | undefined;
  readonly onDamaged?: ((path: string) => void) | undefined;
}

export async function openPackCacheParts(deps: PackCachePartsDeps, settings: CacheSettings): Promise<PackCacheParts> {
  const { clock, logger, database, directory, onDamaged, directoryOperations = createDirectoryOperations() } = deps;
  const { packs } = directory;
  const { keepsDescriptors } = settings;
  const onPresent = createListeners<[PackId, number, number]>();
  const onAbsent = createListeners<[PackId]>();
  const onUnused = createListeners<[PackId]>();
  const emitUnused = (pack: PackId): void => {
    if (known.findAny(pack)?.isHidden) onUnused.emit(pack);
  };
  const emitAbsent = (pack: PackId): void => onAbsent.emit(pack);

  const files = createHandlePool(settings);
  const sources = createSourceFiles({ clock });
  const freeSpace = createFreeSpace({
    directory: directory.path,
    reserveBytes: settings.reserveBytes,
    reserveFraction: settings.reserveFraction,
    mayUseReserve: (id) => protections.mayUseReserve(id),
    async evict(bytes) {
      if (settings.reserveFraction === 0) return;
      const report = await evictPacks(
        { ...opened, sweeper, keepsDescriptors },
        { maxBytes: Math.max(0, known.cachedBytes() - bytes) },
        () => {},
      );
      if (report.evictedPacks > 0)
        logger.warn('the disk is nearly full, so the least recently used packs were evicted', { ...report });
    },
  });
  const descriptors = createDescriptorFiles({ packs, cacheBytes: settings.descriptorCacheBytes });
  const known = createPackTable({
    wallMs: () => clock.wallMs(),
    onTouch: () => recency.noteUse(),
    isProtected: (id) => protections.isProtected(id),
  });
  const recency = createRecency({ clock, logger, database, takeTouched: () => known.takeTouched() }, settings);
  const batcher = createSyncBatcher({ clock, logger, flush: () => marks.flush() }, settings);
  const exclusively = <T>(work: () => Promise<T>): Promise<T> => batcher.exclusively(work);
  const marks = createPackMarks({
    packs,
    images: directory.images,
    database,
    files,
    descriptors,
    exclusively,
    onAbsent: emitAbsent,
    onDamaged,
  });
  const onWritten = (bytes: number, isAwaited?: boolean): void => batcher.noteWritten(bytes, isAwaited);
  const reader = createPackReader({ packs, files, sources, marks, logger });
  const writer = createPieceWriter({ packs, files, freeSpace, marks, reader, onWritten });

  const indexing = createSemaphore(1);
  const index = createChunkIndex({
    database,
    findByNumber: (number) => known.findByNumber(number),
    countIn: (dedupScope) => known.countIn(dedupScope),
    exclusively: (work) => indexing.run(work),
    logger,
  });
  const pinning = createSemaphore(1);
  const protections = await openPinsAndReferences({
    database,
    exclusively: (work) => pinning.run(work),
    onUnreferenced: emitUnused,
  });
  const shared = { packs, database, files, descriptors, known, freeSpace, index, marks, protections, logger };
  const onAdded = (pack: PackId, piece: number, mask: number): void => onPresent.emit(pack, piece, mask);
  const events = { onWritten, onPresent: onAdded, onAbsent: emitAbsent, onUnused: emitUnused };
  const lifecycle = createPackLifecycle({ ...shared, exclusively, ...events });

  const directories = await openImageDirectories(directory);
  const opened = { ...shared, directory, directories, directoryOperations, sources, lifecycle, batcher, onAbsent };
  const sweeper = createImageSweeper({ ...opened, clock });

  const { truncated, unknown } = await recoverPacks(opened);
  await sweeper.sweep({ mayEvict: false }); // the daemon has not yet referenced the packs it needs
  if (truncated.length > 0) {
    const report = await verifyPacks({ reader, marks, lifecycle }, truncated, { totalBytes: 0, check: () => {} });
    logger.warn('found truncated pack files and dropped their incomplete chunks', { chunks: report.badChunks.length });
  }
  await indexPendingPacks(opened, database);
  return { ...opened, reader, writer, recency, sweeper, onPresent, onUnused, unknown, keepsDescriptors };
}

/** Indexes the chunks of packs that the previous process did not finish indexing. */
async function indexPendingPacks(
  { known, lifecycle, index }: Pick<PackCacheParts, 'known' | 'lifecycle' | 'index'>,
  database: Database,
): Promise<void> {
  for await (const { key } of database.scan(unindexedPrefix)) {
    const pack = known.find(packOfKey(key));
    const descriptor = pack && (await lifecycle.descriptorOf(pack));
    if (descriptor) await index.add(pack, descriptor);
    else await database.write([{ key, value: undefined }], { isDurable: false });
  }
}
