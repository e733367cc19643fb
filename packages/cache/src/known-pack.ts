import type { DedupScope, PackId } from '@quarry/content';
import type { PresentChunks } from './present-chunks.ts';

/** A pack in memory. Its descriptor is read from disk when needed. */
export class KnownPack {
  readonly id: PackId;
  readonly number: number;
  readonly dedupScope: DedupScope;
  /** One character for each byte. An array would take four times the memory. */
  readonly #secret: string | undefined;
  readonly chunkCount: number;
  readonly presence: PresentChunks;
  /** Time of the last use in Unix milliseconds. Unique, so that it defines an order. */
  usedAt = 0;
  /** Number of calls that read or write the pack now. It is not evicted meanwhile. */
  users = 0;
  /** Not added yet, evicted, or damaged. Callers must not use its files. */
  isRemoved = true;
  /** Discarded while it was used. Only its users can find it, and it has no record. */
  isHidden = false;
  /** The pack file exists, or is being renamed (`fileReady`). */
  hasFile = false;
  /** Writers wait for this promise. */
  fileReady: Promise<void> | undefined;
  /** Descriptor and directory entries are durable. */
  isAnchored = false;
  /** Number of failed syncs. Writes that began before the last one do not count. */
  failures = 0;
  /** Undefined while no other thread has the file of the pack. */
  handles?: Set<ThreadHandle> | undefined;
  /** For each write under way, a function that asks it to end and waits for that. */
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
