import { chunkDigest, digestEquals, limits, publicScope } from '@quarry/content';
import type { ChunkLocation, ManifestBuilder, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { cacheFailure } from '../image-error.ts';
import { imageDefaults } from '../options.ts';
import type { Compute } from '../threads/compute.ts';
import { BaseChunkWriter } from './base-chunk-writer.ts';
import type { ChunkSink } from './chunk-image.ts';
import type { IngestBase, IngestReport } from './ingest-port.ts';
import { shareOf } from './ingest-share.ts';
import { createKnownChunks, type FoundChunks, type KnownChunks } from './known-chunks.ts';
import { PackWriter, type OwnLocation, type PackWriterOptions } from './pack-writer.ts';
import { PlacementLog } from './placement-log.ts';

interface Batch {
  readonly chunks: readonly Uint8Array[];
  /** Resolves once the chunks have been hashed and their cache lookup has started. */
  readonly lookup: Promise<StartedLookup>;
  readonly onWritten: () => void;
  readonly zeroBytes: number;
}

interface StartedLookup {
  /** 32 bytes per chunk. An all-zero chunk has an all-zero digest. */
  readonly digests: Buffer;
  /** The lookup result for the nonzero chunks. */
  readonly found: Promise<FoundChunks>;
  /**
   * The number of this ingest's new packs that were in the cache when the lookup started. The lookup does not find
   * chunks in later packs.
   */
  readonly finishedPacks: number;
}

/**
 * Deduplicates an image's chunks and assigns each one to a pack, in image order. All-zero chunks are not stored. If the
 * cache already has a chunk, or this image recently added it to a pack, that location is reused. Any other chunk is
 * added to a new pack.
 *
 * Chunks are processed in batches with one cache lookup each, while the following batches are hashed and looked up
 * concurrently. A chunk's location depends only on the image and the cache, not on how the image is batched.
 */
export class ChunkPacker implements ChunkSink {
  readonly #deps: { readonly cache: PackCache; readonly compute: Compute };
  readonly #signal: AbortSignal | undefined;
  readonly #known: KnownChunks;
  readonly #writer: PackWriter;
  readonly #baseWriter: BaseChunkWriter;
  readonly #base: IngestBase | undefined;
  readonly #ownPacks = new Set<PackId>();
  readonly #log = new PlacementLog();
  readonly #sums = { zeroBytes: 0, knownBytes: 0, repeatedBytes: 0, newBytes: 0, chunks: 0 };
  readonly #pending: Batch[] = [];
  /** The location and pack descriptor of the previous chunk, if it was deduplicated against an existing pack. */
  #previous: { readonly location: ChunkLocation; readonly descriptor: PackDescriptor | undefined } | undefined;
  #chunks: Uint8Array[] = [];
  #hashing: Promise<Uint8Array>[] = [];

  constructor(
    deps: { readonly cache: PackCache; readonly compute: Compute },
    options: Omit<PackWriterOptions, 'onPack'> & {
      /** Packs used by earlier manifests of the same image. */
      readonly earlierPacks?: ReadonlySet<PackId> | undefined;
      /** See `IngestOptions.remotePacks`. */
      readonly remotePacks?: ReadonlySet<PackId> | undefined;
      readonly base?: IngestBase | undefined;
    },
  ) {
    const { dedupScope, earlierPacks, remotePacks, base, signal } = options;
    this.#deps = deps;
    this.#signal = signal;
    this.#base = base;
    this.#baseWriter = new BaseChunkWriter(deps.cache);
    const scopes = [...new Set([dedupScope, base?.key.dedupScope ?? dedupScope, publicScope])];
    const basePacks =
      base && new Set(base.manifest.packs.filter((pack) => !base.manifest.privateBase?.packs.has(pack)));
    const isOwn = (pack: PackId): boolean => this.#ownPacks.has(pack) || earlierPacks?.has(pack) === true;
    this.#known = createKnownChunks(deps, { scopes, isOwn, remotePacks, basePacks, signal });
    this.#writer = new PackWriter(deps, {
      ...options,
      onPack: (pack) => {
        this.#ownPacks.add(pack);
        this.#known.retain(pack);
      },
    });
  }

  get newBytes(): number {
    return this.#sums.newBytes;
  }

  get newPacks(): readonly PackId[] {
    return this.#writer.newPacks;
  }

  add(chunks: readonly Uint8Array[]): void {
    if (chunks.length === 0) return;
    const digests = this.#deps.compute.digests(chunks);
    digests.catch(() => {}); // awaited when the batch is placed
    this.#hashing.push(digests);
    for (const chunk of chunks) this.#chunks.push(chunk);
  }

  async endBatch(onWritten: () => void, zeroBytes = 0): Promise<void> {
    const lookup = this.#startLookup(this.#hashing, this.#pending.at(-1)?.lookup);
    lookup.catch(() => {}); // awaited when the batch is placed
    this.#pending.push({ chunks: this.#chunks, lookup, onWritten, zeroBytes });
    this.#chunks = [];
    this.#hashing = [];
    while (this.#pending.length > shareOf(imageDefaults.batchesInFlight, 0)) await this.#placeFirstBatch();
  }

  /**
   * Writes all pending chunks, finishes the last pack, and resolves to the IDs of the new packs. No chunks can be added
   * afterward.
   */
  async flush(): Promise<readonly PackId[]> {
    while (this.#pending.length > 0) await this.#placeFirstBatch();
    return await this.#writer.finish();
  }

  /** Flushes the packer and adds all chunks to the manifest builder. */
  async finish(builder: ManifestBuilder): Promise<Omit<IngestReport, 'imageBytes' | 'chunker' | 'durationMs'>> {
    const ids = await this.flush();
    for (const pack of this.#log.replay(builder, ids)) {
      const access = this.#deps.cache.access(pack);
      // The cache no longer reports the secrets of a base image that was deleted during the ingest.
      const secret = access?.kind === 'secret' ? access.secret : this.#base?.manifest.secrets.get(pack);
      if (secret) builder.addSecret(pack, secret);
    }
    return { ...this.#sums, newPacks: ids.length };
  }

  /** Discards the unfinished pack. Never rejects. */
  async discard(): Promise<void> {
    // Ignore lookup errors, because the ingest has already failed.
    for (const { lookup } of this.#pending) await lookup.then(({ found }) => found).catch(() => {});
    await this.#writer.discard();
  }

  /** Releases the references that protect the image's packs from eviction. */
  release(): void {
    this.#known.release();
  }

  /** Starts lookups in batch order, so that `finishedPacks` never decreases. */
  async #startLookup(
    hashes: readonly Promise<Uint8Array>[],
    before: Promise<StartedLookup> | undefined,
  ): Promise<StartedLookup> {
    const digests = Buffer.concat(await Promise.all(hashes));
    await before;
    const { finishedPacks } = this.#writer;
    const lookup = withoutZeros(digests);
    const found = lookup.length > 0 ? this.#known.find(lookup) : Promise.resolve(NOTHING_FOUND);
    found.catch(() => {}); // awaited when the batch is placed
    return { digests, found, finishedPacks };
  }

  async #placeFirstBatch(): Promise<void> {
    const { chunks: placed, lookup, onWritten, zeroBytes } = this.#pending[0] as Batch;
    const { digests, found: finding, finishedPacks } = await lookup;
    let found: FoundChunks;
    try {
      found = await finding;
    } catch (error) {
      throw cacheFailure('looking up known chunks', error, this.#signal);
    }
    this.#pending.shift();
    let next = 0;
    for (const [i, bytes] of placed.entries()) {
      const digest = digestAt(digests, i);
      if (isZeroDigest(digest)) {
        this.#sums.zeroBytes += bytes.length;
        this.#log.addZeros(bytes.length);
      } else this.#placeOne(bytes, digest, found, next++);
    }
    if (zeroBytes > 0) {
      this.#sums.zeroBytes += zeroBytes;
      this.#log.addZeros(zeroBytes);
    }
    await this.#baseWriter.flush({ signal: this.#signal }).catch((error: unknown) => {
      throw cacheFailure('caching chunks of the base image', error, this.#signal);
    });
    this.#writer.whenWritten(onWritten);
    this.#writer.forget(finishedPacks);
    await this.#writer.awaitSpace();
  }

  #placeOne(bytes: Uint8Array, digest: Buffer, found: FoundChunks, index: number): void {
    const length = bytes.length;
    this.#sums.chunks += 1;
    const key = digest.toString('latin1'); // 32 one-byte characters, the cheapest map key for a digest
    const own = this.#writer.find(key);
    if (own) {
      this.#sums.repeatedBytes += length;
      return this.#logOwn(own, length);
    }
    const location = this.#follow(digest) ?? this.#unlessDeleted(found.locations[index]);
    if (!location) {
      const added = this.#writer.add(key, digest, bytes);
      this.#sums.newBytes += length;
      return this.#logOwn(added, length);
    }
    const { pack } = location;
    if (this.#ownPacks.has(pack)) this.#sums.repeatedBytes += length;
    else this.#sums.knownBytes += length;
    this.#log.addChunk(pack, location.chunk, length);
    const descriptor = this.#previous?.location.pack === pack ? this.#previous.descriptor : found.descriptors.get(pack);
    this.#previous = { location, descriptor };
    if (descriptor && this.#known.isMissingFromBase(location)) this.#baseWriter.add(descriptor, location.chunk, bytes);
  }

  /** The base image may have been deleted since the lookup, after which its packs no longer accept missing chunks. */
  #unlessDeleted(location: ChunkLocation | undefined): ChunkLocation | undefined {
    return location && this.#base && !this.#known.isKnown(location) ? undefined : location;
  }

  #logOwn({ packNumber, chunk }: OwnLocation, length: number): void {
    this.#previous = undefined;
    this.#log.addChunk(packNumber, chunk, length);
  }

  /**
   * Returns the chunk that follows the previous one in its pack, if it has this digest. Many chunks exist in several
   * packs, and staying within one pack yields longer extents in the manifest, and therefore longer sequential reads.
   */
  #follow(digest: Uint8Array): ChunkLocation | undefined {
    if (!this.#previous?.descriptor) return undefined;
    const { location, descriptor } = this.#previous;
    const chunk = location.chunk + 1;
    if (chunk >= descriptor.chunkCount || !digestEquals(chunkDigest(descriptor, chunk), digest)) return undefined;
    const next = { pack: location.pack, chunk };
    return this.#known.isKnown(next) ? next : undefined;
  }
}

const NOTHING_FOUND: FoundChunks = { locations: [], descriptors: new Map() };

function digestAt(digests: Buffer, index: number): Buffer {
  return digests.subarray(index * limits.digestBytes, (index + 1) * limits.digestBytes);
}

const ZERO_DIGEST = Buffer.alloc(limits.digestBytes);

/** Whether this is the placeholder digest of an all-zero chunk. */
function isZeroDigest(digest: Buffer): boolean {
  return digest[0] === 0 && digest.equals(ZERO_DIGEST);
}

function withoutZeros(digests: Buffer): Uint8Array {
  const kept = Buffer.allocUnsafeSlow(digests.length);
  let length = 0;
  for (let at = 0; at < digests.length; at += limits.digestBytes) {
    if (isZeroDigest(digests.subarray(at, at + limits.digestBytes))) continue;
    length += digests.copy(kept, length, at, at + limits.digestBytes);
  }
  return kept.subarray(0, length);
}
