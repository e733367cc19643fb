import { rm } from 'node:fs/promises';
import { publicScope } from '@quarry/content';
import type { EvictionOptions, EvictionReport, PackId, PackCache } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import type { Calls } from './calls.ts';
import { discardPacks } from './discard-packs.ts';
import { loseSource, vacateFile } from './leave-source.ts';
import { stopWriters } from './known-pack.ts';
import type { KnownPack } from './known-pack.ts';
import { chunksInOwnFile, dropPresent } from './present-chunks.ts';
import { packFile, prefixOfImageFile } from './cache-directory.ts';
import type { PackCacheParts } from './cache-parts.ts';

type SpaceCalls = Pick<PackCache, 'reference' | 'pin' | 'unpin' | 'pins' | 'evict' | 'evictable' | 'usage' | 'discard'>;

type EvictionParts = Pick<
  PackCacheParts,
  'batcher' | 'directory' | 'files' | 'known' | 'lifecycle' | 'marks' | 'onAbsent' | 'protections' | 'sweeper'
> &
  Pick<PackCacheParts, 'keepsDescriptors'>;

type PlanParts = Pick<PackCacheParts, 'known' | 'protections' | 'keepsDescriptors'>;

/** Creates the pack cache methods that manage space: references, pins, eviction and discarding. */
export function createSpaceCalls(parts: PackCacheParts, calls: Calls): SpaceCalls {
  const { known, protections } = parts;
  const evicting = createSemaphore(1);
  return {
    reference(packs, options) {
      calls.check();
      const ids = new Set(packs);
      if (options?.keepsOnlyDescriptors) return protections.referenceDescriptors(ids);
      for (const id of ids) {
        const pack = known.find(id);
        if (pack) known.touch(pack);
      }
      return protections.reference(ids, options);
    },
    pin: (packs, reason, options) =>
      calls.run(undefined, () => protections.pin(packs, reason, options?.isWeak ?? false)),
    unpin: (reason) => calls.run(undefined, () => protections.unpin(reason)),
    pins: () => calls.run(undefined, async () => protections.pins()),
    evict: (maxBytes, { signal, ...options } = {}) =>
      calls.run(signal, async () => {
        const check = (): void => calls.check(signal);
        const report = await evicting.run(() => evictPacks(parts, { ...options, maxBytes }, check), { signal });
        await vacateUnwantedFiles(parts, check);
        return report;
      }),
    evictable(maxBytes) {
      calls.check();
      return findVictims(parts, maxBytes).flatMap((pack) => (known.isLinked(pack) ? [] : [pack.id]));
    },
    usage() {
      calls.check();
      let pinnedPacks = 0;
      for (const id of protections.pinnedPacks()) if (known.find(id)) pinnedPacks += 1;
      return {
        packs: known.size,
        presentBytes: known.presentBytes(),
        cachedBytes: known.cachedBytes(),
        pinnedPacks,
      };
    },
    discard: (packs, { images = [], isUsed = () => false, signal } = {}) =>
      calls.run(signal, () => discardPacks(parts, { packs, names: [...images], isUsed }, () => calls.check(signal))),
  };
}

/**
 * Deletes image files that the sweeper could not remove, after copying out the packs that are still needed. Runs
 * separately from evictions and sweeps, because copying is slow and may itself have to evict other packs.
 */
async function vacateUnwantedFiles(parts: PackCacheParts, check: () => void): Promise<void> {
  const { sweeper, known } = parts;
  for (const [path, needed] of sweeper.takeUnwanted()) {
    await sweeper.lock(prefixOfImageFile(path), async () => {
      if (known.linked.has(path)) return; // it was hard-linked again in the meantime
      await vacateFile(parts, path, { isNeeded: (id) => needed.has(id), check });
      await sweeper.removeIfEmpty(path);
    });
  }
}

/**
 * Repeatedly selects packs and evicts them, until a round makes no progress. Later rounds account for newly written
 * data, and for selected packs that were skipped because they came back into use. Calls `check` between packs, and
 * stops if it throws.
 */
export async function evictPacks(
  parts: EvictionParts,
  { maxBytes, ...options }: EvictionOptions & { readonly maxBytes: number },
  check: () => void,
): Promise<EvictionReport> {
  const { known, protections, sweeper } = parts;
  let evictedPacks = 0;
  let evictedBytes = 0;
  if (known.linked.size > 0) await sweeper.sweep(); // a file's other link may have been deleted
  for (let hasProgress = true; hasProgress;) {
    hasProgress = false;
    for (const pack of findVictims(parts, maxBytes, options)) {
      check();
      if (options.only?.has(pack.id) === false) continue; // removed from `only` in the meantime
      const bytes = known.cachedBytesOf(pack);
      const remains = findRemains(parts, pack, options);
      if (!(await evictPack(parts, pack, remains))) continue;
      hasProgress = true;
      if (remains !== 'linked chunks') evictedPacks += 1;
      evictedBytes += bytes;
    }
  }
  await sweeper.sweep();
  let protectedBytes = 0;
  for (const pack of known.cached())
    if (protections.isProtected(pack.id) || (options.sparesWeakPins && protections.isWeaklyPinned(pack.id)))
      protectedBytes += known.cachedBytesOf(pack);
  return { evictedPacks, evictedBytes, keptBytes: known.cachedBytes(), protectedBytes };
}

/** What remains of a pack after it is evicted. */
type Remains = 'linked chunks' | 'descriptor' | 'nothing';

function findRemains(
  { known, protections, keepsDescriptors }: PlanParts,
  pack: KnownPack,
  options: EvictionOptions,
): Remains {
  if (known.isLinked(pack) && !options.includesLinked) return 'linked chunks';
  const staysKnown = options.only
    ? keepsDescriptors && options.keepsPublicDescriptors && pack.dedupScope === publicScope
    : (keepsDescriptors || protections.keepsDescriptor(pack.id)) && !pack.presence.source;
  return staysKnown ? 'descriptor' : 'nothing';
}

/** Resolves to false if the pack is in use or protected. */
async function evictPack(parts: EvictionParts, pack: KnownPack, remains: Remains): Promise<boolean> {
  if (remains === 'nothing') return await parts.lifecycle.remove(pack);
  const isDropped = await removeOwnFile(parts, pack);
  const { source } = pack.presence;
  if (remains === 'linked chunks' || !source || pack.users > 0 || parts.protections.isProtected(pack.id))
    return isDropped;
  await loseSource(parts, pack, source.path);
  return true;
}

/** Evicts the chunks in the pack file but retains the descriptor. Returns false if the pack is in use or protected. */
async function removeOwnFile(parts: EvictionParts, pack: KnownPack): Promise<boolean> {
  const { presence } = pack;
  const descriptor = await parts.lifecycle.descriptorOf(pack);
  if (!descriptor || pack.users > 0) return false;
  const resume = await stopWriters(pack);
  try {
    const isDropped = await parts.batcher.exclusively(async () => {
      if (pack.isRemoved || pack.users > 0 || parts.protections.isProtected(pack.id)) return false;
      if (dropPresent(presence, descriptor, chunksInOwnFile(presence)) === 0) return false;
      presence.dataEnd = 0;
      parts.onAbsent.emit(pack.id);
      return true;
    });
    if (!isDropped) return false;
    await parts.marks.settle(pack).catch(() => {}); // disk full; the next startup detects the missing file
    const path = packFile(parts.directory.packs, pack.id);
    parts.files.forget(path);
    await rm(path, { force: true });
    pack.hasFile = false;
    return true;
  } finally {
    resume();
  }
}

/** Selects the next packs to evict. Unless `only` is set, these are the least recently used packs. */
function findVictims(parts: PlanParts, maxBytes: number, options: EvictionOptions = {}): readonly KnownPack[] {
  const { known, protections, keepsDescriptors } = parts;
  const { only, sparesWeakPins = false } = options;
  if (!only && known.cachedBytes() <= maxBytes) return [];
  // Packs in the same image file are evicted together, because no space is freed until the last one is gone.
  const groupOf = (pack: KnownPack): string =>
    only || known.isLinked(pack) ? pack.id : (pack.presence.source?.path ?? pack.id);
  const isExcluded = (id: PackId): boolean => (only !== undefined || sparesWeakPins) && protections.isWeaklyPinned(id);
  const isEvictable = (pack: KnownPack): boolean => {
    if (known.cachedBytesOf(pack) > 0) return true;
    const remains = findRemains(parts, pack, options);
    if (only) return remains === 'nothing' || (remains === 'descriptor' && pack.presence.source !== undefined);
    return remains === 'nothing' && !keepsDescriptors && !protections.keepsDescriptor(pack.id);
  };
  // The last pack of a raw image can consist of a single chunk that only the seeder stores. Evicting it would free
  // little space, so a seeder evicts single-chunk packs last.
  const isEvictedLast = ({ id, chunkCount }: KnownPack): boolean =>
    protections.isWeaklyPinned(id) || (keepsDescriptors && chunkCount === 1);
  const evictable = keepsDescriptors ? known.cached() : known.all();
  const named = only && [...only].flatMap((id) => known.find(id) ?? []);
  const withCache = [...(named ?? evictable)].filter(isEvictable);
  const candidates = Array.from(Map.groupBy(withCache, groupOf).values(), (packs) => ({
    id: packs,
    bytes: packs.reduce((sum, pack) => sum + known.cachedBytesOf(pack), 0),
    usedAt: packs.reduce((latest, { usedAt }) => Math.max(latest, usedAt), 0),
    isProtected: packs.some(({ id, users }) => users > 0 || protections.isProtected(id) || isExcluded(id)),
    isWeaklyPinned: packs.some(isEvictedLast),
  }));
  // A limit of -1 ensures that packs listed in `only` are evicted even if they use no space.
  return planEviction(candidates, only ? -1 : maxBytes).victims.flat();
}

export interface EvictionCandidate<Id> {
  readonly id: Id;
  /** Size on disk. */
  readonly bytes: number;
  readonly usedAt: number;
  /** Pinned, referenced or in use. */
  readonly isProtected: boolean;
  /** Weakly pinned packs are evicted after all others. */
  readonly isWeaklyPinned?: boolean;
}

export interface EvictionPlan<Id> {
  /** Least recently used first, with weakly pinned packs last. */
  readonly victims: readonly Id[];
  readonly evictedBytes: number;
  /** Total size of the remaining packs. */
  readonly keptBytes: number;
}

/**
 * Selects unprotected packs in LRU order until the remaining packs fit in `maxBytes`. Empty packs are selected too,
 * because nothing else would remove their descriptors.
 */
export function planEviction<Id>(candidates: readonly EvictionCandidate<Id>[], maxBytes: number): EvictionPlan<Id> {
  let keptBytes = candidates.reduce((sum, { bytes }) => sum + bytes, 0);
  const totalBytes = keptBytes;
  const victims: Id[] = [];
  const rankOf = ({ isWeaklyPinned }: EvictionCandidate<Id>): number => (isWeaklyPinned ? 1 : 0);
  for (const candidate of candidates.toSorted((a, b) => rankOf(a) - rankOf(b) || a.usedAt - b.usedAt)) {
    if (keptBytes <= maxBytes) break;
    if (candidate.isProtected) continue;
    victims.push(candidate.id);
    keptBytes -= candidate.bytes;
  }
  return { victims, evictedBytes: totalBytes - keptBytes, keptBytes };
}
