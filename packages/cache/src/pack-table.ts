import type { DedupScope, PackId } from '@quarry/content';
import { CacheError } from './errors.ts';
import { KnownPack } from './known-pack.ts';
import { PackTotals } from './pack-totals.ts';
import { isFilling } from './pack-source.ts';
import type { PackContent, PresentChunks } from './present-chunks.ts';

export interface PackTable {
  find(id: PackId): KnownPack | undefined;
  /** Like `find`, but includes hidden packs. */
  findAny(id: PackId): KnownPack | undefined;
  findByNumber(number: number): KnownPack | undefined;
  /** Number of packs in a dedup scope that the chunk index may refer to. May be too high, but never too low. */
  countIn(dedupScope: DedupScope): number;
  /** @throws CacheError CACHE_PACK_UNKNOWN */
  get(id: PackId): KnownPack;
  /**
   * Like `get`, but includes hidden packs.
   * @throws CacheError CACHE_PACK_UNKNOWN
   */
  getAny(id: PackId): KnownPack;
  all(): Iterable<KnownPack>;
  /** Packs that have chunks on disk. Unlike `all`, this set is bounded by the size of the cache. */
  cached(): IteratorObject<KnownPack>;
  /** Packs whose source file is `path`, including hidden packs. */
  inFile(path: string): KnownPack[];
  /** The source file paths of all packs, including hidden packs. */
  sourcePaths(): Set<string>;
  /**
   * Assigns a pack number, or restores the one in `entry`. The chunk index can refer to the pack from now on, but
   * `find` does not return it until `publish` is called.
   */
  reserve(
    id: PackId,
    entry: Pick<KnownPack, 'dedupScope' | 'secret'> & { readonly number?: number },
    presence: PresentChunks,
  ): KnownPack;
  /** Makes a reserved or hidden pack visible to `find`. */
  publish(pack: KnownPack): void;
  hide(pack: KnownPack): void;
  remove(pack: KnownPack): void;
  touch(pack: KnownPack): void;
  /** Restores a pack's last-use time after a restart. */
  restoreUse(pack: KnownPack, usedAt: number): void;
  /** Returns the packs that have been used since the previous call. */
  takeTouched(): KnownPack[];
  readonly size: number;
  /** Image files that have another hard link. Evicting their chunks would not free any space. */
  readonly linked: Set<string>;
  /** Whether the pack's source file is in `linked`. */
  isLinked(pack: KnownPack): boolean;
  presentBytes(): number;
  /**
   * Disk space used by a pack's present chunks, excluding chunks in a `linked` file or in an image file that a caller
   * is still filling.
   */
  cachedBytesOf(pack: KnownPack): number;
  /** The sum of `cachedBytesOf` over all packs. */
  cachedBytes(): number;
}

const NO_CONTENT: PackContent = { presentBytes: 0, source: undefined };

export function createPackTable(deps: {
  readonly wallMs: () => number;
  readonly onTouch: () => void;
  readonly isProtected: (id: PackId) => boolean;
}): PackTable {
  const byId = new Map<PackId, KnownPack>();
  const hidden = new Map<PackId, KnownPack>();
  const byNumber = new Map<number, KnownPack>();
  /** Packs in the same dedup scope share one `dedupScope` string to save memory. */
  const scopes = new Map<DedupScope, { readonly dedupScope: DedupScope; packs: number }>();
  /** Includes hidden packs. */
  const totals = new PackTotals<KnownPack>();
  const touched = new Set<KnownPack>();
  const linked = new Set<string>();
  let lastUse = 0;
  let lastNumber = 0;
  const findAny = (id: PackId): KnownPack | undefined => byId.get(id) ?? hidden.get(id);
  const isLinked = ({ presence: { source } }: KnownPack): boolean => source !== undefined && linked.has(source.path);
  const inFile = (path: string): KnownPack[] => [...(totals.bySource.get(path) ?? [])];
  // An image file that is being filled will be linked soon, so it does not count toward the size limit. Otherwise a
  // single large image could evict the entire cache.
  const isArriving = ({ id, presence }: KnownPack): boolean => isFilling(presence.source) && deps.isProtected(id);
  const unlinkedBytesOf = (pack: KnownPack): number => {
    const placedBytes = isLinked(pack) || isArriving(pack) ? (pack.presence.source?.placedBytes ?? 0) : 0;
    return Math.max(0, pack.presence.presentBytes - placedBytes);
  };
  return {
    find: (id) => byId.get(id),
    findAny,
    findByNumber: (number) => byNumber.get(number),
    countIn: (dedupScope) => scopes.get(dedupScope)?.packs ?? 0,
    get: (id) => required(id, byId.get(id)),
    getAny: (id) => required(id, findAny(id)),
    all: () => byId.values(),
    cached: () => totals.cached.values().filter(({ isHidden }) => !isHidden),
    sourcePaths: () => new Set(totals.bySource.keys()),
    inFile,
    reserve(id, { dedupScope, secret, number = lastNumber + 1 }, presence) {
      const ofScope = scopes.get(dedupScope) ?? { dedupScope, packs: 0 };
      scopes.set(dedupScope, ofScope);
      ofScope.packs += 1;
      const pack = new KnownPack({ id, number, dedupScope: ofScope.dedupScope, secret, presence });
      lastNumber = Math.max(lastNumber, number);
      byNumber.set(number, pack);
      totals.change(pack, NO_CONTENT, presence);
      presence.onContent = (before) => totals.change(pack, before, pack.presence);
      return pack;
    },
    publish(pack) {
      pack.isRemoved = false;
      pack.isHidden = false;
      hidden.delete(pack.id);
      byId.set(pack.id, pack);
    },
    hide(pack) {
      pack.isHidden = true;
      byId.delete(pack.id);
      touched.delete(pack);
      hidden.set(pack.id, pack);
    },
    remove(pack) {
      pack.isRemoved = true;
      if (byId.get(pack.id) === pack) byId.delete(pack.id);
      if (hidden.get(pack.id) === pack) hidden.delete(pack.id);
      const ofScope = scopes.get(pack.dedupScope);
      if (ofScope && byNumber.get(pack.number) === pack) ofScope.packs -= 1;
      if (pack.presence.onContent) totals.change(pack, pack.presence, NO_CONTENT);
      pack.presence.onContent = undefined;
      byNumber.delete(pack.number);
      touched.delete(pack);
    },
    touch(pack) {
      // Keep use times strictly increasing, even if the clock is set back or returns the same millisecond twice.
      lastUse = Math.max(deps.wallMs(), lastUse + 1);
      pack.usedAt = lastUse;
      if (pack.isRemoved || pack.isHidden) return;
      touched.add(pack);
      deps.onTouch();
    },
    restoreUse(pack, usedAt) {
      pack.usedAt = usedAt;
      lastUse = Math.max(lastUse, usedAt);
    },
    takeTouched() {
      const packs = [...touched];
      touched.clear();
      return packs;
    },
    get size() {
      return byId.size;
    },
    presentBytes: () => hidden.values().reduce((sum, { presence }) => sum - presence.presentBytes, totals.presentBytes),
    linked,
    isLinked,
    cachedBytesOf: unlinkedBytesOf,
    cachedBytes() {
      let bytes = totals.presentBytes;
      for (const pack of totals.inImageFiles) bytes -= pack.presence.presentBytes - unlinkedBytesOf(pack);
      for (const pack of hidden.values()) bytes -= unlinkedBytesOf(pack);
      return bytes;
    },
  };
}

function required(id: PackId, pack: KnownPack | undefined): KnownPack {
  if (!pack) throw unknownPackError(id);
  return pack;
}

export function unknownPackError(id: PackId): CacheError {
  return new CacheError('CACHE_PACK_UNKNOWN', `pack ${id} is not in the cache. Add it first`, {
    details: { pack: id },
  });
}
