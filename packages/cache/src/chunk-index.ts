import { hasChunk, isEmpty, limits, idBytes } from '@quarry/content';
import type { ChunkLocation, DedupScope, PackDescriptor, PackId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { crc32 } from 'node:zlib';
import { chunkKeys, unindexedKey } from './database-keys.ts';
import type { Database } from './database.ts';
import type { KnownPack } from './known-pack.ts';

/**
 * Maps a dedup scope and chunk digest to the packs that contain the chunk.
 *
 * An entry can be corrupt, or can refer to a removed pack whose number has been reused. Each location therefore carries
 * a checksum of the pack ID, chunk number and digest, and is ignored unless the checksum matches. A bad entry can cause
 * a chunk to be stored twice, but never causes the wrong chunk to be returned.
 *
 * An entry is a list of locations, because two hosts that read the same chunk concurrently each create a pack with it.
 */
export interface ChunkIndex {
  /**
   * Indexes the chunks of a pack in the background, because writing tens of thousands of entries would delay the first
   * byte of a download. Blocks only if many packs are already being indexed. Failures are logged, and the next startup
   * finds the pack by its `unindexedKey` and indexes it again.
   */
  add(pack: KnownPack, descriptor: PackDescriptor): Promise<void>;
  remove(pack: KnownPack, descriptor: PackDescriptor): Promise<void>;
  /** Looks up chunks by digest, after waiting for the background indexing of every pack that could match. */
  find(
    digests: Uint8Array,
    options: {
      readonly scopes: readonly DedupScope[];
      readonly allowAbsent: boolean;
      readonly where?: ((pack: PackId) => boolean) | undefined;
      readonly signal?: AbortSignal | undefined;
    },
  ): Promise<readonly (ChunkLocation | undefined)[]>;
  /** Resolves when background indexing has finished. */
  settled(): Promise<void>;
}

export interface ChunkIndexDeps {
  readonly database: Database;
  readonly findByNumber: (number: number) => KnownPack | undefined;
  /** Returns the number of packs in a dedup scope. Lookups skip the database for a scope that has no packs. */
  readonly countIn: (dedupScope: DedupScope) => number;
  /** Serializes updates, because each one is a read-modify-write of index entries. */
  readonly exclusively: <T>(work: () => Promise<T>) => Promise<T>;
  readonly logger: Logger;
}

/** Digests per database call. Larger batches would block the event loop for too long. */
const BATCH = 1024;
/** Maximum number of packs indexed concurrently. Each keeps its descriptor, up to 144 KiB, in memory. */
const MAX_ADDING = 128;
/**
 * Maximum number of locations in one index entry. Each snapshot in a project can store its own copy of a common chunk,
 * so without a limit the entry would grow, and indexing would slow down, with every snapshot. The oldest locations are
 * retained because they belong to base images, and the newest because they are in active use.
 */
const KEPT_LOCATIONS = { oldest: 16, newest: 48 } as const;

export function createChunkIndex(deps: ChunkIndexDeps): ChunkIndex {
  const { database, findByNumber, countIn, logger } = deps;
  const adding = new Map<Promise<void>, KnownPack>();
  const settled = async (): Promise<void> => void (await Promise.all(adding.keys()));

  /**
   * Adds the pack to, or removes it from, the entry of each of its chunks. Also prunes locations in packs that no
   * longer exist.
   */
  const update = async (pack: KnownPack, descriptor: PackDescriptor, isAdded: boolean): Promise<void> => {
    for (let first = 0; first < descriptor.chunkCount; first += BATCH) {
      const digests = digestRange(descriptor.digests, first, Math.min(BATCH, descriptor.chunkCount - first));
      await deps.exclusively(async () => {
        const keys = chunkKeys(pack.dedupScope, digests);
        const own = isAdded ? packLocations(pack, first, digests) : undefined;
        // If this is the only pack in its dedup scope, there are no existing entries to read. A pack added in the
        // meantime cannot write entries until this update releases the lock.
        const isOnlyPack = countIn(pack.dedupScope) === 1 && findByNumber(pack.number) === pack;
        const entries = isOnlyPack ? [] : await database.findMany(keys);
        const writes = keys.map((key, i) => ({ key, value: withOthers(entries[i], pack.number, own?.[i]) }));
        await database.write(writes, { isDurable: false });
      });
    }
  };
  const addAll = async (pack: KnownPack, descriptor: PackDescriptor): Promise<void> => {
    try {
      await update(pack, descriptor, true);
      await database.write([{ key: unindexedKey(pack.id), value: undefined }], { isDurable: false });
    } catch (error) {
      logger.warn('could not index some chunks of a pack; they will be indexed at the next startup', {
        pack: pack.id,
        error: errorCode(error),
      });
    }
  };
  /**
   * Rebuilds a chunk's index entry, replacing its location in pack `ownNumber` with `own`. Returns undefined if no
   * locations remain.
   */
  const withOthers = (
    entry: Uint8Array | undefined,
    ownNumber: number,
    own: Uint8Array | undefined,
  ): Uint8Array | undefined => {
    if (entry === undefined) return own;
    const others = unpackLocations(entry)
      .filter(({ number }) => number !== ownNumber && findByNumber(number) !== undefined)
      .map(({ bytes }) => bytes);
    const locations = own ? [...others, own] : others;
    const { oldest, newest } = KEPT_LOCATIONS;
    locations.splice(oldest, Math.max(0, locations.length - oldest - newest));
    return locations.length > 0 ? Buffer.concat(locations) : undefined;
  };

  /** Looks up digests in one dedup scope. `requested` holds indexes into `digests` and the result arrays. */
  const findInScope = async (
    dedupScope: DedupScope,
    digests: Uint8Array,
    requested: readonly number[],
    { present, absent }: Found,
    where: (pack: PackId) => boolean,
  ): Promise<void> => {
    if (countIn(dedupScope) === 0) return;
    const entries = await database.findMany(chunkKeys(dedupScope, gather(digests, requested)));
    for (const [i, entry] of entries.entries()) {
      if (entry === undefined) continue; // the common case for a new image
      const at = requested[i] as number;
      const digest = digestRange(digests, at, 1);
      for (const location of unpackLocations(entry)) {
        const { chunk } = location;
        const pack = findByNumber(location.number);
        if (!pack || pack.isRemoved || pack.isHidden || pack.dedupScope !== dedupScope || chunk >= pack.chunkCount)
          continue;
        const isPresent = hasChunk(pack.presence.present, chunk);
        if ((!isPresent && absent[at]) || !isLocationOf(location, pack.id, digest) || !where(pack.id)) continue;
        (isPresent ? present : absent)[at] = { pack: pack.id, chunk };
        if (isPresent) break;
      }
    }
  };

  return {
    async add(pack, descriptor) {
      while (adding.size >= MAX_ADDING) await Promise.race(adding.keys());
      const work = addAll(pack, descriptor).finally(() => adding.delete(work));
      adding.set(work, pack);
    },
    async remove(pack, descriptor) {
      await settled();
      await update(pack, descriptor, false);
    },
    settled,
    async find(digests, { scopes, allowAbsent, where = () => true, signal }) {
      // A download adds its empty packs just before it looks for local copies of their chunks.
      for (const [work, pack] of new Map(adding)) if (allowAbsent || !isEmpty(pack.presence.present)) await work;
      const count = digests.length / limits.digestBytes;
      const found: Found = { present: Array.from({ length: count }), absent: Array.from({ length: count }) };
      for (let first = 0; first < count; first += BATCH) {
        let requested = Array.from({ length: Math.min(BATCH, count - first) }, (_, i) => first + i);
        for (const dedupScope of scopes) {
          signal?.throwIfAborted();
          if (requested.length > 0) await findInScope(dedupScope, digests, requested, found, where);
          requested = requested.filter((at) => found.present[at] === undefined);
        }
      }
      return allowAbsent ? found.present.map((location, at) => location ?? found.absent[at]) : found.present;
    },
  };
}

/** Lookup results, in the same order as the requested digests. */
interface Found {
  readonly present: (ChunkLocation | undefined)[];
  readonly absent: (ChunkLocation | undefined)[];
}

function digestRange(digests: Uint8Array, first: number, count: number): Uint8Array {
  return digests.subarray(first * limits.digestBytes, (first + count) * limits.digestBytes);
}

/** Returns the digests at the given ascending indexes as one contiguous array. */
function gather(digests: Uint8Array, which: readonly number[]): Uint8Array {
  const first = which[0] ?? 0;
  if (which.at(-1) === first + which.length - 1) return digestRange(digests, first, which.length);
  const out = new Uint8Array(which.length * limits.digestBytes);
  for (const [i, at] of which.entries()) out.set(digestRange(digests, at, 1), i * limits.digestBytes);
  return out;
}

/** The location of a chunk, encoded in 10 bytes of an index entry. Integers are big-endian. */
export interface PackedLocation {
  /** Pack number, 4 bytes. */
  readonly number: number;
  /** Chunk number within the pack, 2 bytes. */
  readonly chunk: number;
  /**
   * CRC-32 of the pack ID, chunk number and digest, 4 bytes. Detects corrupt entries, and stale entries from an earlier
   * pack that had the same number.
   */
  readonly check: number;
  /** The encoded location. */
  readonly bytes: Uint8Array;
}

const LOCATION_BYTES = 10;

/** Encodes the locations of consecutive chunks of a pack, starting at chunk `first`, given the chunks' digests. */
export function packLocations(
  pack: { readonly id: PackId; readonly number: number },
  first: number,
  digests: Uint8Array,
): Uint8Array[] {
  const count = digests.length / limits.digestBytes;
  const block = Buffer.allocUnsafeSlow(count * LOCATION_BYTES);
  const locations: Uint8Array[] = [];
  for (let i = 0; i < count; i += 1) {
    const at = i * LOCATION_BYTES;
    block.writeUInt32BE(pack.number, at);
    block.writeUInt16BE(first + i, at + 4);
    block.writeUInt32BE(checkOf(pack.id, first + i, digests, i * limits.digestBytes), at + 6);
    locations.push(block.subarray(at, at + LOCATION_BYTES));
  }
  return locations;
}

/** Decodes the locations in an index entry, ignoring a truncated location at the end. */
export function unpackLocations(entry: Uint8Array): PackedLocation[] {
  const view = Buffer.from(entry.buffer, entry.byteOffset, entry.byteLength);
  return Array.from({ length: Math.floor(entry.length / LOCATION_BYTES) }, (_, i) => {
    const bytes = view.subarray(i * LOCATION_BYTES, (i + 1) * LOCATION_BYTES);
    return { number: bytes.readUInt32BE(0), chunk: bytes.readUInt16BE(4), check: bytes.readUInt32BE(6), bytes };
  });
}

/** Checks the location's checksum against the given pack ID and chunk digest. */
export function isLocationOf({ chunk, check }: PackedLocation, id: PackId, digest: Uint8Array): boolean {
  return check === checkOf(id, chunk, digest, 0);
}

/** Scratch buffer for the checksum input (chunk number and digest). Reused because an index has millions of chunks. */
const checked = new Uint8Array(2 + limits.digestBytes);

function checkOf(id: PackId, chunk: number, digests: Uint8Array, at: number): number {
  checked[0] = chunk >> 8;
  checked[1] = chunk & 0xff;
  for (let i = 0; i < limits.digestBytes; i += 1) checked[2 + i] = digests[at + i] ?? 0;
  return crc32(checked, crcOfId(id));
}

// Chunks are processed pack by pack, so caching the CRC of the most recent pack ID is enough.
let lastId: PackId | undefined;
let lastCrc = 0;

function crcOfId(id: PackId): number {
  if (id !== lastId) {
    lastId = id;
    lastCrc = crc32(idBytes(id));
  }
  return lastCrc;
}
