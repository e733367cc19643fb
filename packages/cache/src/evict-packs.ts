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

/** The methods of the pack cache that decide which packs stay. */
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

/** Runs outside of each eviction and sweep, because a copy takes long, and may have to evict other packs. */
async function vacateUnwantedFiles(parts: PackCacheParts, check: () => void): Promise<void> {
  const { sweeper, known } = parts;
  for (const [path, needed] of sweeper.takeUnwanted()) {
    await sweeper.lock(prefixOfImageFile(path), async () => {
      if (known.linked.has(path)) return; // the file has got a new name meanwhile
      await vacateFile(parts, path, { isNeeded: (id) => needed.has(id), check });
      await sweeper.removeIfEmpty(path);
    });
  }
}

/**
 * Evicts packs until a plan is empty. Calls `check` between two packs, which throws to stop. A pack that is used again
 * stays, and the next plan replaces it. New data counts too.
 */
export async function evictPacks(
  parts: EvictionParts,
  { maxBytes, ...options }: EvictionOptions & { readonly maxBytes: number },
  check: () => void,
): Promise<EvictionReport> {
  const { known, protections, sweeper } = parts;
  let evictedPacks = 0;
  let evictedBytes = 0;
  if (known.linked.size > 0) await sweeper.sweep(); // a file may have lost its other name
  for (let hasProgress = true; hasProgress; ) {
    hasProgress = false;
    for (const pack of findVictims(parts, maxBytes, options)) {
      check();
      if (options.only?.has(pack.id) === false) continue; // it was removed from the list meanwhile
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
  for (const pack of known.cached()) if (protections.isProtected(pack.id)) protectedBytes += known.cachedBytesOf(pack);
  return { evictedPacks, evictedBytes, keptBytes: known.cachedBytes(), protectedBytes };
}

/** The part of a pack that its eviction leaves. */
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

/** Resolves to false if the pack is used or protected. */
async function evictPack(parts: EvictionParts, pack: KnownPack, remains: Remains): Promise<boolean> {
  if (remains === 'nothing') return await parts.lifecycle.remove(pack);
  const isDropped = await removeOwnFile(parts, pack);
  const { source } = pack.presence;
  if (remains === 'linked chunks' || !source || pack.users > 0 || parts.protections.isProtected(pack.id))
    return isDropped;
  await loseSource(parts, pack, source.path);
  return true;
}

/** Evicts the chunks in the pack's own file, and keeps its descriptor. False: the pack is used or protected. */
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
    await parts.marks.settle(pack).catch(() => {}); // on a full disk. The next start notices that the file is missing
    const path = packFile(parts.directory.packs, pack.id);
    parts.files.forget(path);
    await rm(path, { force: true });
    pack.hasFile = false;
    return true;
  } finally {
    resume();
  }
}

/** Returns the next packs to evict. Without `only`, these are the least recently used ones. */
function findVictims(parts: PlanParts, maxBytes: number, options: EvictionOptions = {}): readonly KnownPack[] {
  const { known, protections, keepsDescriptors } = parts;
  const { only } = options;
  if (!only && known.cachedBytes() <= maxBytes) return [];
  // Packs in the same file are evicted together, because only the last one frees its space.
  const groupOf = (pack: KnownPack): string =>
    only || known.isLinked(pack) ? pack.id : (pack.presence.source?.path ?? pack.id);
  const isExcluded = (id: PackId): boolean => only !== undefined && protections.isWeaklyPinned(id);
  const isEvictable = (pack: KnownPack): boolean => {
    if (known.cachedBytesOf(pack) > 0) return true;
    const remains = findRemains(parts, pack, options);
    if (only) return remains === 'nothing' || (remains === 'descriptor' && pack.presence.source !== undefined);
    return remains === 'nothing' && !keepsDescriptors && !protections.keepsDescriptor(pack.id);
  };
  // A raw image can end in a pack of one chunk, which only the seeder has. Evicting it gains little.
  const goesLast = ({ id, chunkCount }: KnownPack): boolean =>
    protections.isWeaklyPinned(id) || (keepsDescriptors && chunkCount === 1);
  const evictable = keepsDescriptors ? known.cached() : known.all();
  const named = only && [...only].flatMap((id) => known.find(id) ?? []);
  const withCache = [...(named ?? evictable)].filter(isEvictable);
  const candidates = Array.from(Map.groupBy(withCache, groupOf).values(), (packs) => ({
    id: packs,
    bytes: packs.reduce((sum, pack) => sum + known.cachedBytesOf(pack), 0),
    usedAt: packs.reduce((latest, { usedAt }) => Math.max(latest, usedAt), 0),
    isProtected: packs.some(({ id, users }) => users > 0 || protections.isProtected(id) || isExcluded(id)),
    isWeaklyPinned: packs.some(goesLast),
  }));
  // A limit of -1 also evicts the named packs that use no space.
  return planEviction(candidates, only ? -1 : maxBytes).victims.flat();
}

export interface EvictionCandidate<Id> {
  readonly id: Id;
  /** Size in the file. */
  readonly bytes: number;
  readonly usedAt: number;
  /** Pinned, referenced or in use. */
  readonly isProtected: boolean;
  /** Such packs go after all others. */
  readonly isWeaklyPinned?: boolean;
}

export interface EvictionPlan<Id> {
  /** Sorted by last use, with the weakly pinned packs last. */
  readonly victims: readonly Id[];
  readonly evictedBytes: number;
  /** Size of the remaining packs. */
  readonly keptBytes: number;
}

/**
 * Selects the least recently used packs until the others have at most `maxBytes`. Skips protected packs. Also selects
 * empty packs, because nothing else removes their descriptors.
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
