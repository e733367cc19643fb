import { chunksOf, copyChunkSet, countChunks } from '../../src/chunk-set.ts';
import { limits } from '../../src/limits.ts';
import { chunkOffset, packAccess } from '../../src/pack-descriptor.ts';
import type { ChunkLocation, PackCache, VerifyReport } from '../../src/ports/pack-cache.ts';
import { createMemoryPackStage } from './memory-pack-stage.ts';
import { MemoryPacks, sum } from './memory-packs.ts';

/** Creates an in-memory PackCache for tests. */
export function createMemoryPackCache(): PackCache {
  const packs = new MemoryPacks();
  return { ...findCalls(packs), ...readCalls(packs), ...keepCalls(packs), ...checkCalls(packs) };
}

/** Methods that add, look up and write packs. */
function findCalls(
  state: MemoryPacks,
): Pick<
  PackCache,
  'addPack' | 'findPack' | 'inventory' | 'present' | 'access' | 'findChunks' | 'writePiece' | 'stagePack'
> {
  return {
    async addPack(descriptor, { signal } = {}) {
      state.enter(signal);
      state.add(descriptor);
    },
    async findPack(pack, { signal } = {}) {
      state.enter(signal);
      return (state.packs.get(pack) ?? state.hidden.get(pack))?.descriptor;
    },
    inventory({ skipsEmpty = false } = {}) {
      state.enter();
      const listed = [...state.packs].filter(([, { present }]) => !skipsEmpty || present.bits.some(Boolean));
      return listed.map(([pack, { descriptor, present, presentBytes }]) => ({
        pack,
        dedupScope: descriptor.dedupScope,
        present: copyChunkSet(present),
        presentBytes,
        cachedBytes: presentBytes,
      }));
    },
    present(pack) {
      state.enter();
      const known = state.packs.get(pack);
      return known && copyChunkSet(known.present);
    },
    access(pack) {
      state.enter();
      const known = state.packs.get(pack);
      return known && packAccess(known.descriptor);
    },
    async findChunks(digests, { scopes, allowAbsent = false, where = () => true, signal }) {
      state.enter(signal);
      if (digests.length % limits.digestBytes !== 0) throw new TypeError('digests must be 32 bytes each');
      return Array.from({ length: digests.length / limits.digestBytes }, (_, i) =>
        state.findChunk(
          digests.subarray(i * limits.digestBytes, (i + 1) * limits.digestBytes),
          scopes,
          allowAbsent,
          where,
        ),
      );
    },
    async writePiece(piece, { signal } = {}) {
      state.enter(signal);
      state.write(state.getPack(piece.descriptor.id), piece);
    },
    async stagePack({ signal } = {}) {
      state.enter(signal);
      return createMemoryPackStage({
        enter: (signal) => state.enter(signal),
        keep: (descriptor, pieces) => state.keepStaged(descriptor, pieces),
      });
    },
  };
}

/** Methods that read chunks. */
function readCalls(state: MemoryPacks): Pick<PackCache, 'readable' | 'readChunks'> {
  return {
    readable(pack) {
      state.enter();
      const known = state.packs.get(pack) ?? state.hidden.get(pack);
      return known && copyChunkSet(known.present);
    },
    async readChunks(pack, firstChunk, count, { into, signal } = {}) {
      state.enter(signal);
      const known = state.getAny(pack);
      const { descriptor } = known;
      if (!Number.isInteger(firstChunk) || firstChunk < 0 || count < 1 || firstChunk + count > descriptor.chunkCount) {
        throw new TypeError(`chunks ${firstChunk} to ${firstChunk + count - 1} are not a valid range in pack ${pack}`);
      }
      const bytes = chunkOffset(descriptor, firstChunk + count) - chunkOffset(descriptor, firstChunk);
      if (into && into.length !== bytes)
        throw new TypeError(`the chunks need a buffer of ${bytes} bytes, not ${into.length}`);
      const chunks = Array.from({ length: count }, (_, i) => firstChunk + i);
      return state.read(known, chunks, into ?? new Uint8Array(bytes));
    },
  };
}

/** Methods that protect and remove packs. */
function keepCalls(
  state: MemoryPacks,
): Pick<PackCache, 'sync' | 'reference' | 'pin' | 'unpin' | 'pins' | 'evict' | 'evictable' | 'discard'> {
  return {
    async sync() {
      state.enter();
    },
    reference(referenced, options) {
      state.enter();
      const ids = new Set(options?.keepsOnlyDescriptors ? [] : referenced);
      for (const id of ids) {
        state.references.set(id, (state.references.get(id) ?? 0) + 1);
        const pack = state.packs.get(id);
        if (pack) pack.usedAt = state.nextUse();
      }
      return {
        release() {
          for (const id of ids) {
            const left = (state.references.get(id) ?? 1) - 1;
            if (left > 0) state.references.set(id, left);
            else state.references.delete(id);
            if (left <= 0) state.hidden.delete(id);
          }
          ids.clear();
        },
      };
    },
    async pin(pinned, reason, options) {
      state.enter();
      if (options?.isWeak) state.weakReasons.add(reason);
      else state.weakReasons.delete(reason);
      state.pins.set(reason, new Set([...(state.pins.get(reason) ?? []), ...pinned]));
    },
    async unpin(reason) {
      state.enter();
      state.pins.delete(reason);
    },
    async pins() {
      state.enter();
      return new Map([...state.pins].map(([reason, pinned]) => [reason, [...pinned]]));
    },
    async evict(maxBytes, { only, signal } = {}) {
      state.enter(signal);
      const victims = state.findVictims(maxBytes, only);
      for (const victim of victims) state.forget(victim);
      const evictedBytes = sum(victims.map((pack) => pack.presentBytes));
      return {
        evictedPacks: victims.length,
        evictedBytes,
        keptBytes: state.presentBytes(),
        protectedBytes: state.protectedBytes(),
      };
    },
    evictable(maxBytes) {
      state.enter();
      return state.findVictims(maxBytes).map(({ descriptor }) => descriptor.id);
    },
    async discard(discarded, { signal } = {}) {
      state.enter(signal);
      const gone = [...new Set(discarded)].flatMap((id) => state.packs.get(id) ?? []);
      const ids = gone.map(({ descriptor }) => descriptor.id);
      const unpinned = gone.filter(({ descriptor }) => !state.isPinned(descriptor.id));
      for (const pack of unpinned) {
        if (state.references.has(pack.descriptor.id)) state.hidden.set(pack.descriptor.id, pack);
        state.forget(pack);
      }
      return {
        removedPacks: ids.filter((id) => !state.packs.has(id) && !state.hidden.has(id)),
        referencedPacks: ids.filter((id) => state.hidden.has(id)),
        pinnedPacks: ids.filter((id) => state.packs.has(id)),
        bytes: sum(unpinned.map((pack) => pack.presentBytes)),
      };
    },
  };
}

/** Methods for verification, usage and events. */
function checkCalls(
  state: MemoryPacks,
): Pick<PackCache, 'verify' | 'dropChunks' | 'eraseChunks' | 'usage' | 'onPresent' | 'onAbsent' | 'close'> {
  return {
    async verify({ signal, onProgress } = {}) {
      state.enter(signal);
      const all = [...state.packs.values()];
      const totalBytes = state.presentBytes();
      let checkedBytes = 0;
      let checkedChunks = 0;
      const badChunks: ChunkLocation[] = [];
      for (const pack of all) {
        checkedBytes += pack.presentBytes;
        checkedChunks += countChunks(pack.present);
        const bad = pack.badChunks();
        badChunks.push(...bad.map((chunk) => ({ pack: pack.descriptor.id, chunk })));
        state.drop(pack, bad);
        onProgress?.({ checkedBytes, totalBytes });
      }
      const report: VerifyReport = { packs: all.length, checkedChunks, checkedBytes, badChunks, strayFiles: [] };
      return report;
    },
    async dropChunks(pack, chunks, { signal } = {}) {
      state.enter(signal);
      const known = state.packs.get(pack);
      if (known) state.drop(known, chunksOf(chunks));
    },
    async eraseChunks(pack, chunks, { signal } = {}) {
      state.enter(signal);
      const known = state.packs.get(pack);
      const beforeBytes = state.presentBytes();
      if (known && !state.pins.values().some((ids) => new Set(ids).has(pack))) state.drop(known, chunksOf(chunks));
      return beforeBytes - state.presentBytes();
    },
    usage() {
      state.enter();
      const pinned = new Set([...state.pins.values()].flatMap((ids) => [...ids]));
      const pinnedPacks = [...state.packs.keys()].filter((id) => pinned.has(id)).length;
      return {
        packs: state.packs.size,
        presentBytes: state.presentBytes(),
        cachedBytes: state.presentBytes(),
        pinnedPacks,
      };
    },
    onPresent(listener) {
      state.enter();
      state.presentListeners.add(listener);
      return () => void state.presentListeners.delete(listener);
    },
    onAbsent(listener) {
      state.enter();
      state.absentListeners.add(listener);
      return () => void state.absentListeners.delete(listener);
    },
    async close() {
      state.isClosed = true;
      state.packs.clear();
      state.hidden.clear();
      state.locations.clear();
    },
  };
}
