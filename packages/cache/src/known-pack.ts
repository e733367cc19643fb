import type { DedupScope, PackId } from '@quarry/content';
import type { PresentChunks } from './present-chunks.ts';

/** The in-memory state of a pack. Its descriptor is loaded from disk on demand. */
export class KnownPack {
  readonly id: PackId;
  readonly number: number;
  readonly dedupScope: DedupScope;
  /** Stored as a Latin-1 string, because a byte array would take four times as much memory. */
  readonly #secret: string | undefined;
  readonly chunkCount: number;
  readonly presence: PresentChunks;
  /** Last-use time in Unix milliseconds. Unique across packs, so that it defines a total LRU order. */
  usedAt = 0;
  /** Number of operations currently reading or writing the pack. The pack cannot be evicted while this is nonzero. */
  users = 0;
  /** True if the pack has not been added yet, was evicted, or is corrupt. Callers must not use its files. */
  isRemoved = true;
  /**
   * True if the pack was discarded while in use. It has no entry in the index, and only its current users can find it.
   */
  isHidden = false;
  /** True if the pack file exists or is being renamed into place (see `fileReady`). */
  hasFile = false;
  /** While set, writers must wait for this promise before writing to the pack. */
  fileReady: Promise<void> | undefined;
  /** True once the descriptor and the pack's directory entries have been synced. */
  isMetadataSynced = false;
  /** Number of failed syncs. A write fails if this changes while the write is in progress. */
  failures = 0;
  /** Set only while other threads hold the pack's file descriptors. */
  handles?: Set<ThreadHandle> | undefined;
  /** One function per in-flight write. Calling it asks the write to stop, and resolves when the write has ended. */
  writers?: Set<() => Promise<unknown>> | undefined;

  constructor(fields: Pick<KnownPack, 'id' | 'number' | 'dedupScope' | 'secret' | 'presence'>) {
    this.id = fields.id;
    this.number = fields.number;
    this.dedupScope = fields.dedupScope;
    this.#secret = fields.secret && Buffer.from(fields.secret).toString('latin1');
    this.chunkCount = fields.presence.present.chunkCount;
    this.presence = fields.presence;
  }

  get secret(): Uint8Array | undefined {
    return this.#secret === undefined ? undefined : new Uint8Array(Buffer.from(this.#secret, 'latin1'));
  }
}

/** Represents another thread's use of a pack's file descriptors, for reading or writing. */
export interface ThreadHandle {
  /** The pieces that the thread is writing. Undefined if it only reads. */
  readonly pieces: WrittenPieces | undefined;
  /** Asks the thread to release the file, and resolves when it has. */
  recall(): Promise<void>;
}

interface WrittenPieces {
  readonly firstPiece: number;
  readonly pieceCount: number;
}

/** Returns the range of pieces that another thread is writing, if that range includes `piece`. */
export function writtenPiecesAt({ handles }: KnownPack, piece: number): WrittenPieces | undefined {
  for (const { pieces } of handles ?? [])
    if (pieces && piece >= pieces.firstPiece && piece < pieces.firstPiece + pieces.pieceCount) return pieces;
  return undefined;
}

/** Asks other threads to release the files that they currently hold for these packs, and waits until they have. */
export async function recallHandles(packs: readonly KnownPack[]): Promise<void> {
  await Promise.all(packs.flatMap(({ handles = [] }) => [...handles].map((handle) => handle.recall())));
}

/**
 * Registers an in-flight write so that `stopWriters` can wait for it. The caller must have checked that `fileReady` is
 * unset, with no `await` since the check.
 */
export async function asWriter<T>(pack: KnownPack, writing: Promise<T>, recall?: () => void): Promise<T> {
  const stop = (): Promise<unknown> => {
    recall?.();
    return writing.catch(() => {}); // the writer handles the error
  };
  (pack.writers ??= new Set()).add(stop);
  try {
    return await writing;
  } finally {
    pack.writers?.delete(stop);
    if (pack.writers?.size === 0) pack.writers = undefined;
  }
}

/** Waits for in-flight writes to the pack, and blocks new ones until the returned function is called. */
export async function stopWriters(pack: KnownPack): Promise<() => void> {
  while (pack.fileReady) await pack.fileReady.catch(() => {}); // reported to the call replacing the file
  const { promise, resolve } = Promise.withResolvers<void>();
  pack.fileReady = promise;
  await Promise.all(Array.from(pack.writers ?? [], (stop) => stop()));
  return () => {
    pack.fileReady = undefined;
    resolve();
  };
}
