import { idBytes, packIdFrom } from '@quarry/content';
import type { PackId, PackReference } from '@quarry/content';
import { pinKey, pinPrefix, reasonOfKey } from './database-keys.ts';
import type { Database } from './database.ts';

/**
 * Protects packs from eviction with references, which last only as long as the process, and pins, which are persistent.
 * Both can refer to packs that are not in the cache.
 */
export interface PinsAndReferences {
  /** Weak pins are ignored by `isPinned` and `isProtected`. */
  isWeaklyPinned(id: PackId): boolean;
  isPinned(id: PackId): boolean;
  isReferenced(id: PackId): boolean;
  isProtected(id: PackId): boolean;
  /**
   * Whether eviction must retain the pack's descriptor. False for a weakly pinned pack, because the pin's owner expects
   * the entire pack to be removed.
   */
  keepsDescriptor(id: PackId): boolean;
  /** All pinned packs, including weakly pinned ones. */
  pinnedPacks(): ReadonlySet<PackId>;
  /** See `PackCache.reference`. */
  mayUseReserve(id: PackId): boolean;
  reference(ids: ReadonlySet<PackId>, options?: { readonly mayUseReserve?: boolean }): PackReference;
  referenceDescriptors(ids: ReadonlySet<PackId>): PackReference;
  pin(packs: Iterable<PackId>, reason: string, isWeak: boolean): Promise<void>;
  unpin(reason: string): Promise<void>;
  pins(): ReadonlyMap<string, readonly PackId[]>;
}

const ID_BYTES = 32;
const WEAK_MARK = Uint8Array.of(1);

export async function openPinsAndReferences(deps: {
  readonly database: Database;
  readonly exclusively: <T>(work: () => Promise<T>) => Promise<T>;
  /** Called when the last reference to a pack is released. */
  readonly onUnreferenced: (id: PackId) => void;
}): Promise<PinsAndReferences> {
  const { database, exclusively, onUnreferenced } = deps;
  const references = new Map<PackId, number>();
  const descriptorReferences = new Map<PackId, number>();
  const reserveReferences = new Map<PackId, number>();
  const pinCounts = new Map<PackId, number>();
  const weakPinCounts = new Map<PackId, number>();
  const pinned = new Map<string, readonly PackId[]>();
  const weakReasons = new Set<string>();

  const remember = (reason: string, packs: readonly PackId[], isWeak: boolean): void => {
    const wasWeak = weakReasons.delete(reason);
    for (const id of pinned.get(reason) ?? []) count(wasWeak ? weakPinCounts : pinCounts, id, -1);
    for (const id of packs) count(isWeak ? weakPinCounts : pinCounts, id, 1);
    if (isWeak) weakReasons.add(reason);
    if (packs.length > 0) pinned.set(reason, packs);
    else pinned.delete(reason);
  };
  for await (const { key, value } of database.scan(pinPrefix))
    remember(reasonOfKey(key), packsIn(value), value.length % ID_BYTES !== 0);

  return {
    isWeaklyPinned: (id) => weakPinCounts.has(id),
    isPinned: (id) => pinCounts.has(id),
    isReferenced: (id) => references.has(id),
    isProtected: (id) => pinCounts.has(id) || references.has(id),
    keepsDescriptor: (id) => descriptorReferences.has(id) && !weakPinCounts.has(id),
    pinnedPacks: () => new Set([...pinCounts.keys(), ...weakPinCounts.keys()]),
    mayUseReserve: (id) => reserveReferences.has(id),
    reference(ids, options) {
      const ofReserve = options?.mayUseReserve ? addReference(reserveReferences, ids) : undefined;
      const reference = addReference(references, ids, onUnreferenced);
      return {
        release() {
          ofReserve?.release();
          reference.release();
        },
      };
    },
    referenceDescriptors: (ids) => addReference(descriptorReferences, ids),
    pin: (packs, reason, isWeak) =>
      exclusively(async () => {
        const all = [...new Set([...(pinned.get(reason) ?? []), ...packs])];
        if (all.length === 0) return;
        const value = Buffer.concat([...all.map(idBytes), isWeak ? WEAK_MARK : new Uint8Array()]);
        await database.write([{ key: pinKey(reason), value }], { isDurable: true });
        remember(reason, all, isWeak);
      }),
    unpin: (reason) =>
      exclusively(async () => {
        if (!pinned.has(reason)) return;
        await database.write([{ key: pinKey(reason), value: undefined }], { isDurable: true });
        remember(reason, [], false);
      }),
    pins: () => new Map(pinned),
  };
}

function addReference(
  counts: Map<PackId, number>,
  ids: ReadonlySet<PackId>,
  onLastRelease?: (id: PackId) => void,
): PackReference {
  for (const id of ids) count(counts, id, 1);
  let isReleased = false;
  return {
    release() {
      if (isReleased) return;
      isReleased = true;
      for (const id of ids) {
        count(counts, id, -1);
        if (!counts.has(id)) onLastRelease?.(id);
      }
    },
  };
}

function count(counts: Map<PackId, number>, id: PackId, by: 1 | -1): void {
  const left = (counts.get(id) ?? 0) + by;
  if (left > 0) counts.set(id, left);
  else counts.delete(id);
}

function packsIn(value: Uint8Array): PackId[] {
  return Array.from({ length: Math.floor(value.length / ID_BYTES) }, (_, i) =>
    packIdFrom(value.subarray(i * ID_BYTES, (i + 1) * ID_BYTES)),
  );
}
