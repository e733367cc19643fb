import { copyChunkSet, limits, packAccess } from '@quarry/content';
import type { PackId, PackInventory, PackCache, PackDescriptor } from '@quarry/content';
import { allocateBlock } from '@quarry/runtime';
import { createCalls } from './calls.ts';
import { createChunkFiles } from './chunk-files.ts';
import type { CacheSettings } from './cache-settings.ts';
import { eraseChunks } from './erase-chunks.ts';
import { closedError } from './errors.ts';
import { createSpaceCalls } from './evict-packs.ts';
import { createImageFiles } from './image-files.ts';
import { dropIfChanged } from './leave-source.ts';
import { openPackCacheParts } from './open-cache-parts.ts';
import type { PackCachePartsDeps } from './open-cache-parts.ts';
import { createPackStages } from './pack-stage.ts';
import type { PackCacheParts } from './cache-parts.ts';
import { recallHandles } from './known-pack.ts';
import { unknownPackError } from './pack-table.ts';
import { startMaintenance } from './recover-packs.ts';
import { bytesOfRun } from './pack-source.ts';
import { findStrayFiles, verifyPacks } from './verify-packs.ts';
import type { StrayFileUses } from './verify-packs.ts';
import type { ChunkRun } from './pack-source.ts';

/** An on-disk PackCache, which stores each pack as a sparse file plus an entry in the index. */
export interface DiskPackCache extends Required<PackCache> {
  /** True if the index was lost, which means that pack files exist but the index has no pack entries. */
  readonly hasLostIndex: boolean;
}

export async function openDiskPackCache(deps: PackCachePartsDeps, settings: CacheSettings): Promise<DiskPackCache> {
  const parts = await openPackCacheParts(deps, settings);
  const { known, lifecycle, writer, marks, batcher, index, directory, onPresent, onAbsent } = parts;
  const calls = createCalls(() => closedError(directory.path));
  const stages = createPackStages(parts, calls);
  let closing: Promise<void> | undefined;
  const hasLostIndex = known.size === 0 && parts.unknown.length > 0;

  const maintenance = startMaintenance(parts, calls, deps);
  const uses: StrayFileUses = {
    isPack: (id) => lifecycle.isInUse(id),
    isStage: (path) => stages.hasFile(path),
    whileUnknown: (id, work) => lifecycle.whileUnknown(id, work),
  };
  const close = async (): Promise<void> => {
    maintenance.stop();
    const stopped = calls.stop();
    await recallHandles([...known.all()]);
    await stopped;
    await stages.abandon();
    await index.settled();
    try {
      await batcher.close();
      await parts.recency.flush();
    } finally {
      parts.recency.close();
      await parts.files.close();
      await parts.sources.close();
    }
  };

  return {
    hasLostIndex,
    addPack: (descriptor, { signal } = {}) =>
      calls.run(signal, async () => lifecycle.leave(await lifecycle.enter(descriptor))),
    findPack: (id, { signal } = {}) =>
      calls.run(signal, async () => {
        const pack = known.findAny(id);
        if (!pack) return undefined;
        await dropIfChanged(parts, pack); // so that the caller does not rely on lost chunks
        return await lifecycle.descriptorOf(pack);
      }),
    inventory({ skipsEmpty = false } = {}) {
      calls.check();
      return inventoryOf(known, skipsEmpty);
    },
    present(id) {
      calls.check();
      const pack = known.find(id);
      return pack && copyChunkSet(pack.presence.present);
    },
    readable(id) {
      calls.check();
      const pack = known.findAny(id);
      return pack && copyChunkSet(pack.presence.present);
    },
    access(id) {
      calls.check();
      const pack = known.find(id);
      return pack && packAccess(pack);
    },
    findChunks: (digests, { scopes, allowAbsent = false, where, signal }) =>
      calls.run(signal, async () => {
        if (digests.length % limits.digestBytes !== 0) throw new TypeError('each digest must be 32 bytes');
        return await index.find(digests, { scopes, allowAbsent, where, signal });
      }),
    writePiece: (piece, { signal } = {}) =>
      calls.run(signal, async () => {
        const pack = known.get(piece.descriptor.id);
        await lifecycle.using(pack, async () => {
          await batcher.awaitSpace(signal);
          const added = await writer.write(pack, piece);
          known.touch(pack);
          if (added !== 0 && !pack.isHidden) onPresent.emit(pack.id, piece.piece, added);
        });
      }),
    ...createImageFiles(parts, calls),
    stagePack: ({ signal } = {}) => calls.run(signal, () => stages.open()),
    readChunks: (id, first, count, { into, signal } = {}) =>
      calls.run(signal, () => readChunks(parts, id, { first, count }, into)),
    chunkFiles: createChunkFiles(parts, calls),
    sync: () => calls.run(undefined, () => batcher.sync()),
    ...createSpaceCalls(parts, calls),
    verify: ({ signal, onProgress } = {}) =>
      calls.run(signal, async () => {
        const check = (): void => calls.check(signal);
        await maintenance.recovered;
        const report = await verifyPacks(parts, [...known.all()], {
          totalBytes: known.presentBytes(),
          check,
          onProgress,
        });
        const strays = await findStrayFiles(directory, uses);
        return { ...report, strayFiles: strays.map(({ path }) => path) };
      }),
    dropChunks: (id, chunks, { signal } = {}) =>
      calls.run(signal, async () => {
        const pack = known.find(id);
        if (!pack) return;
        await lifecycle.using(pack, async () => {
          const descriptor = await lifecycle.descriptorOf(pack);
          if (descriptor) await marks.dropDamaged(pack, descriptor, chunks);
        });
      }),
    eraseChunks: (id, chunks, { signal } = {}) =>
      calls.run(signal, () => eraseChunks(parts, id, chunks, () => calls.check(signal))),
    onPresent(listener) {
      calls.check();
      return onPresent.add(listener);
    },
    onAbsent(listener) {
      calls.check();
      return onAbsent.add(listener);
    },
    close: () => (closing ??= close()),
  };
}

/**
 * Copies the chunk sets lazily. The inventory is taken twice a minute, and copying all sets up front would allocate 2
 * MiB per TiB of packs each time.
 */
function* inventoryOf(known: PackCacheParts['known'], skipsEmpty: boolean): Generator<PackInventory> {
  for (const pack of known.all()) {
    const { id, dedupScope, presence } = pack;
    const { presentBytes } = presence;
    if (skipsEmpty && presentBytes === 0) continue;
    const present = copyChunkSet(presence.present);
    yield { pack: id, dedupScope, present, presentBytes, cachedBytes: known.cachedBytesOf(pack) };
  }
}

async function readChunks(
  { known, lifecycle, reader }: Pick<PackCacheParts, 'known' | 'lifecycle' | 'reader'>,
  id: PackId,
  run: ChunkRun,
  into: Uint8Array | undefined,
): Promise<Uint8Array> {
  const { first, count } = run;
  const pack = known.getAny(id);
  return await lifecycle.using(pack, async () => {
    const descriptor = await lifecycle.descriptorOf(pack);
    if (!descriptor) throw unknownPackError(pack.id);
    if (!isRun(descriptor, first, count))
      throw new TypeError(`chunks ${first} to ${first + count - 1} are out of range for pack ${id}`);
    const bytes = bytesOfRun(descriptor, run);
    if (into && into.length !== bytes)
      throw new TypeError(`the chunks total ${bytes} bytes, but the buffer is ${into.length} bytes`);
    const out = into ?? allocateBlock(bytes);
    await reader.read(pack, descriptor, run, out);
    known.touch(pack);
    return out;
  });
}

function isRun(descriptor: PackDescriptor, first: number, count: number): boolean {
  if (!Number.isInteger(first) || !Number.isInteger(count)) return false;
  return first >= 0 && count >= 1 && first + count <= descriptor.chunkCount;
}
