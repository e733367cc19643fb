/**
 * Maps block digests to their locations in files, using a set-associative table of fixed size. When a set is full,
 * entries are retained in this order: a fixed sample of all digests, blocks that occur in several files, and blocks
 * that occur in only one. The sample comes first because a hit on a sampled block also locates its neighbors. The idea
 * is from Lillibridge et al., "Sparse Indexing", FAST 2009.
 */

export interface Place {
  /** File ID, a positive integer. Older files have lower IDs. */
  readonly file: number;
  readonly block: number;
}

/**
 * Entry priorities. A full set evicts the lowest first. A `fallback` entry is an additional location of a shared block,
 * which is used if Glance deletes the first file that contained the block.
 */
export const kinds = { fallback: 0, single: 1, shared: 2 } as const;
type Kind = (typeof kinds)[keyof typeof kinds];

/** An entry consists of an 8-byte digest, the file ID with the entry's kind in its low bits, and the block number. */
export const ENTRY_BYTES = 16;
const DOUBLES = ENTRY_BYTES / Float64Array.BYTES_PER_ELEMENT;
const WORDS = ENTRY_BYTES / Uint32Array.BYTES_PER_ELEMENT;
const FILE_WORD = 2;
const BLOCK_WORD = 3;
const KIND_BITS = 2;
const KIND_MASK = 2 ** KIND_BITS - 1;
const EMPTY = 0;
const SET_ENTRIES = 16;
/**
 * Maximum number of files per digest. Beyond that, a new file replaces the newest one. The oldest files are the least
 * likely to be deleted, because old snapshots are rarely unshelved.
 */
const MAX_PLACES = 4;
/** One in this many digests is sampled. That is one sample per 16 MiB of data, or 4 million samples for 60 TiB. */
const SAMPLE_EVERY = 256;
const SAMPLE_RANK = kinds.shared + 1;
const BATCH_ENTRIES = 65_536;

export class BlockIndex {
  /** `#digests` and `#words` are two views of the same memory. */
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

  /** Total size of the data that `batches` yields. */
  get usedBytes(): number {
    return this.#size * ENTRY_BYTES;
  }

  /** Returns the location of a digest in the oldest file that `isUsable` accepts. */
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

  /**
   * Adds a location for a digest. The digest must be positive. Only one location per file is stored for each digest,
   * and the entry is dropped if its set is full of higher-priority entries.
   */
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

  /**
   * Serializes all entries for `addBatch`, in native byte order. Each batch is valid only until the next one is
   * yielded.
   */
  *batches(): Generator<Uint8Array> {
    const batch = new Uint32Array(WORDS * BATCH_ENTRIES);
    const end = this.#sets * SET_ENTRIES;
    for (let entry = 0; entry < end;) {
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

  /** Loads the entries of the files that `isKept` accepts. `batch` must be 8-byte aligned within its buffer. */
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

  /** The low bits of a digest select its set, while the high bits determine whether it is sampled. */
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
