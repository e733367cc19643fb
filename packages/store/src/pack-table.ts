import type { Domain, PackId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { lastUseKey } from './database-keys.ts';
import type { Database } from './database.ts';
import { StoreError } from './errors.ts';
import { storedBytesOf } from './present-chunks.ts';
import type { PresentChunks } from './present-chunks.ts';

/** A pack in memory. Its descriptor is read from disk when needed. */
export interface KnownPack {
  readonly id: PackId;
  readonly number: number;
  readonly domain: Domain;
  readonly secret: Uint8Array | undefined;
  readonly chunkCount: number;
  readonly presence: PresentChunks;
  /** Time of the last use in Unix milliseconds. Unique, so that it defines an order. */
  usedAt: number;
  /** Number of calls that read or write the pack now. It is not evicted meanwhile. */
  users: number;
  /** Not added yet, evicted, or damaged. Callers must not use its files. */
  isRemoved: boolean;
  /** Discarded while it was used. Only its users can find it, and it has no record. */
  isHidden: boolean;
  /** The pack file exists, or is being renamed (`fileReady`). */
  hasFile: boolean;
  /** Writers wait for this promise. */
  fileReady: Promise<void> | undefined;
  /** Descriptor and directory entries are durable. */
  isAnchored: boolean;
  /** Number of failed syncs. Writes that began before the last one do not count. */
  failures: number;
  /** Undefined while no other thread has the file of the pack. */
  handles?: Set<ThreadHandle> | undefined;
  /** For each write under way, a function that asks it to end and waits for that. */
  writers?: Set<() => Promise<unknown>> | undefined;
}

/** The file handle with which another thread reads or writes a pack. */
export interface ThreadHandle {
  /** The pieces that it writes. Undefined: it only reads. */
  readonly pieces: WrittenPieces | undefined;
  /** Resolves when the thread has returned the file. */
  recall(): Promise<void>;
}

interface WrittenPieces {
  readonly firstPiece: number;
  readonly pieceCount: number;
}

/** The run of pieces that another thread writes, and that contains this piece. */
export function writtenPiecesAt({ handles }: KnownPack, piece: number): WrittenPieces | undefined {
  for (const { pieces } of handles ?? [])
    if (pieces && piece >= pieces.firstPiece && piece < pieces.firstPiece + pieces.pieceCount) return pieces;
  return undefined;
}

/** Resolves when other threads have returned the files that they have now. */
export async function recallHandles(packs: readonly KnownPack[]): Promise<void> {
  await Promise.all(packs.flatMap(({ handles = [] }) => [...handles].map((handle) => handle.recall())));
}

/** Registers a write while it runs. It must have checked `fileReady` without waiting since. */
export async function asWriter<T>(pack: KnownPack, writing: Promise<T>, recall?: () => void): Promise<T> {
  const stop = (): Promise<unknown> => {
    recall?.();
    return writing.catch(() => {}); // the writer gets the error
  };
  (pack.writers ??= new Set()).add(stop);
  try {
    return await writing;
  } finally {
    pack.writers?.delete(stop);
    if (pack.writers?.size === 0) pack.writers = undefined;
  }
}

/** Waits for the writes under way. New ones wait until the caller calls the returned function. */
export async function stopWriters(pack: KnownPack): Promise<() => void> {
  while (pack.fileReady) await pack.fileReady.catch(() => {}); // the call that replaces the file gets the error
  const { promise, resolve } = Promise.withResolvers<void>();
  pack.fileReady = promise;
  await Promise.all(Array.from(pack.writers ?? [], (stop) => stop()));
  return () => {
    pack.fileReady = undefined;
    resolve();
  };
}

export interface PackTable {
  find(id: PackId): KnownPack | undefined;
  /** Also returns hidden packs. */
  findAny(id: PackId): KnownPack | undefined;
  findByNumber(number: number): KnownPack | undefined;
  /** Number of packs of a domain that the index may name. Never too small. */
  countIn(domain: Domain): number;
  /** @throws StoreError STORE_PACK_UNKNOWN */
  get(id: PackId): KnownPack;
  /**
   * Also returns hidden packs.
   * @throws StoreError STORE_PACK_UNKNOWN
   */
  getAny(id: PackId): KnownPack;
  all(): Iterable<KnownPack>;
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
    record: Pick<KnownPack, 'domain' | 'secret'> & { readonly number?: number },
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
  /** Disk space of the present chunks of a pack, without those in a `linked` file. */
  storedBytesOf(pack: KnownPack): number;
  /** The sum of `storedBytesOf`. */
  storedBytes(): number;
}

export function createPackTable(deps: { readonly wallMs: () => number; readonly onTouch: () => void }): PackTable {
  const byId = new Map<PackId, KnownPack>();
  const hidden = new Map<PackId, KnownPack>();
  const byNumber = new Map<number, KnownPack>();
  const counts = new Map<Domain, number>();
  const touched = new Set<KnownPack>();
  const linked = new Set<string>();
  let lastUse = 0;
  let lastNumber = 0;
  const findAny = (id: PackId): KnownPack | undefined => byId.get(id) ?? hidden.get(id);
  const isLinked = ({ presence: { source } }: KnownPack): boolean => source !== undefined && linked.has(source.path);
  const unlinkedBytesOf = (pack: KnownPack): number =>
    storedBytesOf(pack.presence) - (isLinked(pack) ? (pack.presence.source?.placedBytes ?? 0) : 0);
  return {
    find: (id) => byId.get(id),
    findAny,
    findByNumber: (number) => byNumber.get(number),
    countIn: (domain) => counts.get(domain) ?? 0,
    get: (id) => required(id, byId.get(id)),
    getAny: (id) => required(id, findAny(id)),
    all: () => byId.values(),
    sourcePaths() {
      const paths = new Set<string>();
      for (const { presence } of [...byId.values(), ...hidden.values()])
        if (presence.source) paths.add(presence.source.path);
      return paths;
    },
    inFile: (path) => [...byId.values(), ...hidden.values()].filter(({ presence }) => presence.source?.path === path),
    reserve(id, { domain, secret, number = lastNumber + 1 }, presence) {
      const { chunkCount } = presence.present;
      const state = { usedAt: 0, users: 0, isRemoved: true, isHidden: false, hasFile: false, fileReady: undefined };
      const pack = { id, number, domain, secret, chunkCount, presence, ...state, isAnchored: false, failures: 0 };
      lastNumber = Math.max(lastNumber, number);
      byNumber.set(number, pack);
      counts.set(domain, (counts.get(domain) ?? 0) + 1);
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
      if (byNumber.get(pack.number) === pack) counts.set(pack.domain, (counts.get(pack.domain) ?? 1) - 1);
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
    presentBytes: () => byId.values().reduce((sum, { presence }) => sum + presence.presentBytes, 0),
    linked,
    isLinked,
    storedBytesOf: unlinkedBytesOf,
    storedBytes: () => byId.values().reduce((sum, pack) => sum + unlinkedBytesOf(pack), 0),
  };
}

function required(id: PackId, pack: KnownPack | undefined): KnownPack {
  if (!pack) throw unknownPackError(id);
  return pack;
}

export function unknownPackError(id: PackId): StoreError {
  return new StoreError('STORE_PACK_UNKNOWN', `the store does not have pack ${id}. Add it first`, {
    details: { pack: id },
  });
}

/**
 * Saves when packs were last used. This only affects which packs are evicted first, so it happens late and for many
 * packs together.
 */
export interface Recency {
  noteUse(): void;
  /** Saves all changes now. */
  flush(): Promise<void>;
  close(): void;
}

export function createRecency(
  deps: {
    readonly clock: Clock;
    readonly logger: Logger;
    readonly database: Database;
    readonly takeTouched: () => readonly KnownPack[];
  },
  options: { readonly recencyDelayMs: number },
): Recency {
  let cancel: (() => void) | undefined;
  const flush = async (): Promise<void> => {
    cancel?.();
    cancel = undefined;
    const writes = deps.takeTouched().map(({ id, usedAt }) => {
      const value = Buffer.alloc(8);
      value.writeDoubleBE(usedAt);
      return { key: lastUseKey(id), value };
    });
    if (writes.length > 0) await deps.database.write(writes, { isDurable: false });
  };
  const flushInBackground = (): void => {
    flush().catch((error: unknown) => {
      deps.logger.warn('could not save which packs were used', { error: errorCode(error) });
    });
  };
  return {
    noteUse() {
      cancel ??= deps.clock.after(options.recencyDelayMs, flushInBackground);
    },
    flush,
    close: () => cancel?.(),
  };
}
