import { hasChunk, limits, idBytes } from '@quarry/content';
import type { ChunkLocation, DedupScope, PackDescriptor, PackId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { crc32 } from 'node:zlib';
import { chunkKeys, unindexedKey } from './database-keys.ts';
import type { Database } from './database.ts';
import type { KnownPack } from './known-pack.ts';

/**
 * Finds the packs of a chunk by domain and digest. Entries can be damaged or belong to a removed pack, whose number was
 * used again. So each location has a checksum of pack id, chunk number and digest, and counts only if that matches. A
 * wrong entry makes the cache keep a chunk twice, but never returns a wrong chunk.
 * An entry is a list, because two hosts that read the same chunk at the same time create two packs with it.
 */
export interface ChunkIndex {
  /**
   * Adds the chunks of a pack in the background, because tens of thousands of entries would delay the first byte of a
   * download. Waits only if many packs are being added. Logs failures; the next start finds the pack by its
   * `unindexedKey` and repeats the work.
   */
  add(pack: KnownPack, descriptor: PackDescriptor): Promise<void>;
  remove(pack: KnownPack, descriptor: PackDescriptor): Promise<void>;
  /** Waits until all packs have been added. */
  find(
    digests: Uint8Array,
    options: {
      readonly scopes: readonly DedupScope[];
      readonly allowAbsent: boolean;
      readonly where?: ((pack: PackId) => boolean) | undefined;
      readonly signal?: AbortSignal | undefined;
    },
  ): Promise<readonly (ChunkLocation | undefined)[]>;
  /** Resolves when no pack is being added. */
  settled(): Promise<void>;
}

export interface ChunkIndexDeps {
  readonly database: Database;
  readonly findByNumber: (number: number) => KnownPack | undefined;
  /** Number of packs of a domain. Without packs, the index is not read. */
  readonly countIn: (dedupScope: DedupScope) => number;
  /** Runs changes one after the other, because each reads, changes and writes an entry. */
  readonly exclusively: <T>(work: () => Promise<T>) => Promise<T>;
  readonly logger: Logger;
}

/** Digests for each database call. More would block the event loop for too long. */
const BATCH = 1024;
/** Maximum number of packs that are added at the same time. The descriptor of each stays in memory, up to 144 KiB. */
const MAX_ADDING = 8;
/**
 * An entry keeps this many locations. Each snapshot of a project has its own copy of a common chunk, so without a limit
 * each would cost more than the one before. The oldest are those of base images, and the newest are being used.
 */
const KEPT_LOCATIONS = { oldest: 16, newest: 48 } as const;

export function createChunkIndex(deps: ChunkIndexDeps): ChunkIndex {
  const { database, findByNumber, countIn, logger } = deps;
  const adding = new Set<Promise<void>>();
  const settled = async (): Promise<void> => void (await Promise.all(adding));

  /** Updates the entry of each chunk. Removes locations of packs that do not exist any more. */
  const update = async (pack: KnownPack, descriptor: PackDescriptor, isAdded: boolean): Promise<void> => {
    for (let first = 0; first < descriptor.chunkCount; first += BATCH) {
      const digests = digestRange(descriptor.digests, first, Math.min(BATCH, descriptor.chunkCount - first));
      await deps.exclusively(async () => {
        const keys = chunkKeys(pack.dedupScope, digests);
        const own = isAdded ? packLocations(pack, first, digests) : undefined;
        // If this is the only pack of its domain, there are no entries to read. Later packs wait for this update.
        const isAlone = countIn(pack.dedupScope) === 1 && findByNumber(pack.number) === pack;
        const entries = isAlone ? [] : await database.findMany(keys);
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
      logger.warn('some chunks of a pack are missing in the index. The next start adds them', {
        pack: pack.id,
        error: errorCode(error),
      });
    }
  };
  /** Returns the new entry of a chunk, including the locations in other packs. Returns undefined if it is empty. */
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

  /** `requested`: indexes in `digests` and `found`. */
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
      if (entry === undefined) continue; // most chunks of an unknown image are new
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
      while (adding.size >= MAX_ADDING) await Promise.race(adding);
      const work = addAll(pack, descriptor).finally(() => adding.delete(work));
      adding.add(work);
    },
    async remove(pack, descriptor) {
      await settled();
      await update(pack, descriptor, false);
    },
    settled,
    async find(digests, { scopes, allowAbsent, where = () => true, signal }) {
      await settled();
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

/** Results of a search, indexed like the digests of the call. */
interface Found {
  readonly present: (ChunkLocation | undefined)[];
  readonly absent: (ChunkLocation | undefined)[];
}

function digestRange(digests: Uint8Array, first: number, count: number): Uint8Array {
  return digests.subarray(first * limits.digestBytes, (first + count) * limits.digestBytes);
}

/** Copies the digests at these ascending indexes. */
function gather(digests: Uint8Array, which: readonly number[]): Uint8Array {
  const first = which[0] ?? 0;
  if (which.at(-1) === first + which.length - 1) return digestRange(digests, first, which.length);
  const out = new Uint8Array(which.length * limits.digestBytes);
  for (const [i, at] of which.entries()) out.set(digestRange(digests, at, 1), i * limits.digestBytes);
  return out;
}

/** A place of a chunk, in 10 bytes of an index entry. Integers are big-endian. */
export interface PackedLocation {
  /** Number of the pack, 4 bytes. */
  readonly number: number;
  /** Number of the chunk in the pack, 2 bytes. */
  readonly chunk: number;
  /**
   * CRC-32 of pack id, chunk number and digest, 4 bytes. It finds damaged entries, and those of earlier packs with the
   * same number.
   */
  readonly check: number;
  /** The whole location. */
  readonly bytes: Uint8Array;
}

const LOCATION_BYTES = 10;

/** Locations of consecutive chunks from `first` on. `digests` are those of the chunks. */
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

/** Parses an entry. Ignores an incomplete location at its end. */
export function unpackLocations(entry: Uint8Array): PackedLocation[] {
  const view = Buffer.from(entry.buffer, entry.byteOffset, entry.byteLength);
  return Array.from({ length: Math.floor(entry.length / LOCATION_BYTES) }, (_, i) => {
    const bytes = view.subarray(i * LOCATION_BYTES, (i + 1) * LOCATION_BYTES);
    return { number: bytes.readUInt32BE(0), chunk: bytes.readUInt16BE(4), check: bytes.readUInt32BE(6), bytes };
  });
}

/** Whether this location belongs to this pack, chunk and digest. */
export function isLocationOf({ chunk, check }: PackedLocation, id: PackId, digest: Uint8Array): boolean {
  return check === checkOf(id, chunk, digest, 0);
}

/** Buffer for chunk number and digest. It is reused, because an index has millions of chunks. */
const checked = new Uint8Array(2 + limits.digestBytes);

function checkOf(id: PackId, chunk: number, digests: Uint8Array, at: number): number {
  checked[0] = chunk >> 8;
  checked[1] = chunk & 0xff;
  for (let i = 0; i < limits.digestBytes; i += 1) checked[2 + i] = digests[at + i] ?? 0;
  return crc32(checked, crcOfId(id));
}

// Chunks are sorted by pack.
let lastId: PackId | undefined;
let lastCrc = 0;

function crcOfId(id: PackId): number {
  if (id !== lastId) {
    lastId = id;
    lastCrc = crc32(idBytes(id));
  }
  return lastCrc;
}
