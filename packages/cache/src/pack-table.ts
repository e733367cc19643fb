import type { DedupScope, PackId } from '@quarry/content';
import { CacheError } from './errors.ts';
import { KnownPack } from './known-pack.ts';
import { PackTotals } from './pack-totals.ts';
import { isFilling } from './pack-source.ts';
import type { PackContent, PresentChunks } from './present-chunks.ts';

export interface PackTable {
  find(id: PackId): KnownPack | undefined;
  /** Also returns hidden packs. */
  findAny(id: PackId): KnownPack | undefined;
  findByNumber(number: number): KnownPack | undefined;
  /** Number of packs of a domain that the index may name. Never too small. */
  countIn(dedupScope: DedupScope): number;
  /** @throws CacheError CACHE_PACK_UNKNOWN */
  get(id: PackId): KnownPack;
  /**
   * Also returns hidden packs.
   * @throws CacheError CACHE_PACK_UNKNOWN
   */
  getAny(id: PackId): KnownPack;
  all(): Iterable<KnownPack>;
  /** Packs with chunks in files of the cache. The size of the cache bounds their number. */
  cached(): IteratorObject<KnownPack>;
  /** Packs with chunks in this file, including hidden ones. */
  inFile(path: string): KnownPack[];
  /** The sources of all packs, including hidden ones. */
  sourcePaths(): Set<string>;
  /**
   * Assigns a number to a pack, or its earlier one. The index can name it from now on, but `find` ignores it until
   * `publish`.
   */
  reserve(
    id: PackId,
    record: Pick<KnownPack, 'dedupScope' | 'secret'> & { readonly number?: number },
    presence: PresentChunks,
  ): KnownPack;
  /** Also makes a hidden pack visible. */
  publish(pack: KnownPack): void;
  hide(pack: KnownPack): void;
  /** Removes a reserved or published pack. */
  remove(pack: KnownPack): void;
  touch(pack: KnownPack): void;
  /** Sets the last use of a pack after a restart. */
  restoreUse(pack: KnownPack, usedAt: number): void;
  /** Returns packs that were used since the last call. */
  takeTouched(): KnownPack[];
  readonly size: number;
  /** Image files that have another name. Evicting their chunks would free nothing. */
  readonly linked: Set<string>;
  /** Whether the source of the pack is a `linked` file. */
  isLinked(pack: KnownPack): boolean;
  presentBytes(): number;
  /** Disk space of the present chunks of a pack, without those in a `linked` file or in one that a caller fills. */
  cachedBytesOf(pack: KnownPack): number;
  /** The sum of `cachedBytesOf`. */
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
  /** The packs of a domain share the string `domain`, to save memory. */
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
  // A file that is being filled is about to be linked. If it counted, one large file would evict the whole cache.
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
      // The clock may be set back, or return the same millisecond twice.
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
  return new CacheError('CACHE_PACK_UNKNOWN', `the cache does not have pack ${id}. Add it first`, {
    details: { pack: id },
  });
}
