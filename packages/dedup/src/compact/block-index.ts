/**
 * Remembers which files have which blocks, in a fixed amount of memory: a set-associative table. When a set is full, blocks
 * of several files outlast those of one. A sample of all blocks outlasts both, and leads to its neighbours. Source of
 * that idea: Lillibridge et al., "Sparse Indexing", FAST 2009.
 */

export interface Place {
  /** A whole number from 1. An older file has a lower one. */
  readonly file: number;
  readonly block: number;
}

/** A full set evicts the lowest kind first. A spare place is for the day on which Glance deletes the first file. */
export const kinds = { spare: 0, single: 1, shared: 2 } as const;
type Kind = (typeof kinds)[keyof typeof kinds];

/** An entry has a digest of 8 bytes, then the file with the kind in its low bits, and then the block. */
export const ENTRY_BYTES = 16;
const DOUBLES = ENTRY_BYTES / Float64Array.BYTES_PER_ELEMENT;
const WORDS = ENTRY_BYTES / Uint32Array.BYTES_PER_ELEMENT;
const FILE_WORD = 2;
const BLOCK_WORD = 3;
const KIND_BITS = 2;
const KIND_MASK = 2 ** KIND_BITS - 1;
const EMPTY = 0;
const SET_ENTRIES = 16;
/** Maximum number of files for one digest. A further one replaces the newest, because old snapshots seldom return. */
const MAX_PLACES = 4;
/** One in this many digests belongs to the sample. That is one for each 16 MiB, or 4 million in 60 TiB. */
const SAMPLE_EVERY = 256;
const SAMPLE_RANK = kinds.shared + 1;
const BATCH_ENTRIES = 65_536;

export class BlockIndex {
  /** Two views of the same entries. */
  readonly #digests: Float64Array;
  readonly #words: Uint32Array;
  readonly #sets: number;
  #size = 0;

  constructor(maxEntries: number) {
    this.#sets = Math.max(1, Math.floor(maxEntries / SET_ENTRIES));
    const memory = new ArrayBuffer(this.#sets * SET_ENTRIES * ENTRY_BYTES);
    this.#digests = new Float64Array(memory);
    this.#words = new Uint32Array(memory);
  }

  /** The size of all that `batches` yields. */
  get usedBytes(): number {
    return this.#size * ENTRY_BYTES;
  }

  /** The place of a digest in the oldest of the files that `isUsable` accepts. */
  find(digest: number, isUsable: (file: number) => boolean): Place | undefined {
    let found: Place | undefined;
    const first = this.#firstOfSet(digest);
    for (let entry = first; entry < first + SET_ENTRIES; entry += 1) {
      if (this.#digestAt(entry) !== digest) continue;
      const file = this.#fileAt(entry);
      if ((!found || file < found.file) && isUsable(file))
        found = { file, block: this.#words[WORDS * entry + BLOCK_WORD] as number };
    }
    return found;
  }

  /** `digest` is above 0. A file has one place for each digest. A full set may refuse the entry. */
  add(digest: number, place: Place, kind: Kind): void {
    const first = this.#firstOfSet(digest);
    let victim = first;
    let victimRank = Infinity;
    let newest = first;
    let places = 0;
    for (let entry = first; entry < first + SET_ENTRIES; entry += 1) {
      const file = this.#fileAt(entry);
      if (this.#digestAt(entry) === digest) {
        if (file === place.file) {
          if (kind > this.#kindAt(entry)) this.#write(entry, digest, place, kind);
          return;
        }
        if (places === 0 || file > this.#fileAt(newest)) newest = entry;
        places += 1;
      }
      const rank = rankOf(this.#digestAt(entry), this.#kindAt(entry));
      if (rank < victimRank || (rank === victimRank && file < this.#fileAt(victim))) {
        victim = entry;
        victimRank = rank;
      }
    }
    if (places >= MAX_PLACES) this.#write(newest, digest, place, kind);
    else if (victimRank <= rankOf(digest, kind)) this.#write(victim, digest, place, kind);
  }

  /** Yields all entries for `addBatch`, in the byte order of this machine. A batch is valid until the next one. */
  *batches(): Generator<Uint8Array> {
    const batch = new Uint32Array(WORDS * BATCH_ENTRIES);
    const end = this.#sets * SET_ENTRIES;
    for (let entry = 0; entry < end; ) {
      let count = 0;
      for (; entry < end && count < BATCH_ENTRIES; entry += 1) {
        if (this.#digestAt(entry) === EMPTY) continue;
        for (let word = 0; word < WORDS; word += 1)
          batch[WORDS * count + word] = this.#words[WORDS * entry + word] as number;
        count += 1;
      }
      yield new Uint8Array(batch.buffer, 0, count * ENTRY_BYTES);
    }
  }

  /** Adds the entries of the files that `isKept` accepts. `batch` begins at a multiple of 8 in its buffer. */
  addBatch(batch: Uint8Array, isKept: (file: number) => boolean): void {
    const count = Math.floor(batch.length / ENTRY_BYTES);
    const digests = new Float64Array(batch.buffer, batch.byteOffset, DOUBLES * count);
    const words = new Uint32Array(batch.buffer, batch.byteOffset, WORDS * count);
    for (let entry = 0; entry < count; entry += 1) {
      const digest = digests[DOUBLES * entry] as number;
      const fileAndKind = words[WORDS * entry + FILE_WORD] as number;
      const place = { file: fileAndKind >>> KIND_BITS, block: words[WORDS * entry + BLOCK_WORD] as number };
      const isValid = Number.isSafeInteger(digest) && digest > EMPTY;
      if (isValid && isKept(place.file)) this.add(digest, place, (fileAndKind & KIND_MASK) as Kind);
    }
  }

  #write(entry: number, digest: number, { file, block }: Place, kind: Kind): void {
    if (this.#digestAt(entry) === EMPTY) this.#size += 1;
    this.#digests[DOUBLES * entry] = digest;
    this.#words[WORDS * entry + FILE_WORD] = (file << KIND_BITS) | kind;
    this.#words[WORDS * entry + BLOCK_WORD] = block;
  }

  /** The low bits of a digest choose its set, and the high ones decide whether it belongs to the sample. */
  #firstOfSet(digest: number): number {
    return ((digest >>> 0) % this.#sets) * SET_ENTRIES;
  }

  #digestAt(entry: number): number {
    return this.#digests[DOUBLES * entry] as number;
  }

  #fileAt(entry: number): number {
    return (this.#words[WORDS * entry + FILE_WORD] as number) >>> KIND_BITS;
  }

  #kindAt(entry: number): number {
    return (this.#words[WORDS * entry + FILE_WORD] as number) & KIND_MASK;
  }
}

function rankOf(digest: number, kind: number): number {
  if (digest === EMPTY) return -1;
  return digest < Number.MAX_SAFE_INTEGER / SAMPLE_EVERY ? SAMPLE_RANK + kind : kind;
}
