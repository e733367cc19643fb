import { addAll, countChunks, createChunkSet, intersect, isEmpty, maskedBytes, minus } from '@quarry/content';
import { pieceMask, plainBytesOf, removeChunk } from '@quarry/content';
import type { ChunkSet, FetchPriority, FetchProgress, PackDescriptor, PackId, PieceWant } from '@quarry/content';
import type { SourceKind, Swarm } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import { counted } from '@quarry/runtime';
import type { SegmentId } from './segment-messages.ts';
import { hasAnyIn } from './segment-sets.ts';

export type FetchOptions = NonNullable<Parameters<Swarm['fetch']>[1]>;

export interface WantedPack {
  readonly descriptor: PackDescriptor;
  readonly chunks: ChunkSet;
  /** Undefined if the fetch bypasses the cache. */
  readonly present: ChunkSet | undefined;
}

/** Where chunks came from. `wireShare` is the number of bytes on the wire per uncompressed byte. */
export interface Provenance {
  readonly source: SourceKind;
  readonly wireShare: number;
}

export const LOCAL: Provenance = { source: 'local', wireShare: 0 };

/** The state of one `Swarm.fetch` call: which chunks are still missing, and where the others came from. */
export class RunningFetch {
  readonly options: FetchOptions;
  readonly priority: FetchPriority;
  readonly beganAtMs: number;
  readonly packs: Map<PackId, { readonly descriptor: PackDescriptor; readonly wanted: ChunkSet; missing: ChunkSet }> =
    new Map();
  readonly result: PromiseWithResolvers<void> = Promise.withResolvers();
  /** When this fetch last made progress, on this host or on others. */
  movedAtMs: number;
  /** When one of this fetch's streams last received data, or when the fetch started or was last paused. */
  receivedAtMs: number;
  /** The origin's last error, and when the origin can be retried. */
  originFailure: { readonly error: unknown; readonly untilMs: number } | undefined;
  /** See `UNTRUSTED_SPREAD_MS`. */
  trustsUntilMs: number | undefined;
  /** Whether missing chunks are received into memory and passed to `onUncached`. */
  readonly isUncached: boolean;
  hasFailed = false;
  /** Whether the origin has ever failed during this fetch. */
  hasOriginFailed = false;
  readonly #bytes = { local: 0, peer: 0, seeder: 0, origin: 0 };
  readonly #wireBytes = { local: 0, peer: 0, seeder: 0, origin: 0 };
  #wantedBytes = 0;

  constructor(wants: readonly WantedPack[], options: FetchOptions, nowMs: number) {
    this.options = options;
    this.priority = options.priority ?? 'normal';
    this.beganAtMs = nowMs;
    this.movedAtMs = nowMs;
    this.receivedAtMs = nowMs;
    this.isUncached = isUncached(options);
    for (const { descriptor, chunks, present } of wants) {
      const wanted = this.packs.get(descriptor.id)?.wanted ?? createChunkSet(descriptor.chunkCount);
      addAll(wanted, chunks);
      const missing = minus(wanted, present ?? createChunkSet(descriptor.chunkCount));
      this.packs.set(descriptor.id, { descriptor, wanted, missing });
    }
    for (const { descriptor, missing } of this.packs.values()) this.#wantedBytes += plainBytesOf(descriptor, missing);
  }

  get isComplete(): boolean {
    return sumOf(this.#bytes) === this.#wantedBytes;
  }

  /**
   * Whether the fetch can read from the origin. In-memory fetches cannot, because origin reads go through the cache.
   */
  get hasOrigin(): boolean {
    return this.options.origin !== undefined && this.originFailure === undefined && !this.isUncached;
  }

  needs({ pack, segment }: SegmentId): boolean {
    const missing = this.packs.get(pack)?.missing;
    return missing !== undefined && hasAnyIn(missing, segment);
  }

  /** Returns the subset of the piece's chunk mask that the fetch is missing. */
  lacking(pack: PackId, { piece, mask }: PieceWant): number {
    const entry = this.packs.get(pack);
    return entry ? mask & pieceMask(entry.missing, piece, entry.descriptor.chunksPerPiece) : 0;
  }

  /** Records that chunks of a piece have arrived. */
  arrived(pack: PackId, want: PieceWant, from: Provenance): void {
    const entry = this.packs.get(pack);
    const mask = this.lacking(pack, want);
    if (!entry || mask === 0) return;
    const { descriptor, missing } = entry;
    const first = want.piece * descriptor.chunksPerPiece;
    for (let i = 0; mask >> i !== 0; i += 1) if ((mask >> i) & 1) removeChunk(missing, first + i);
    this.#count(maskedBytes(descriptor, want.piece, mask), from);
  }

  /**
   * Handles a cache change that was not caused by a stream. Chunks that the cache dropped must be fetched again.
   * Returns whether any missing chunk became available.
   */
  cacheChanged(pack: PackId, present: ChunkSet): boolean {
    const entry = this.packs.get(pack);
    if (!entry) return false;
    const { descriptor, wanted, missing } = entry;
    const newBytes = plainBytesOf(descriptor, intersect(missing, present));
    entry.missing = minus(wanted, present);
    this.#wantedBytes += plainBytesOf(descriptor, minus(entry.missing, missing));
    if (newBytes > 0) this.#count(newBytes, LOCAL);
    return newBytes > 0;
  }

  #count(bytes: number, { source, wireShare }: Provenance): void {
    this.#bytes[source] += bytes;
    this.#wireBytes[source] += Math.round(bytes * wireShare);
    this.options.onProgress?.(this.progress());
  }

  progress(): FetchProgress {
    return {
      wantedBytes: this.#wantedBytes,
      fetchedBytes: sumOf(this.#bytes),
      bytesBySource: { ...this.#bytes },
      wireBytes: sumOf(this.#wireBytes),
      wireBytesBySource: { ...this.#wireBytes },
    };
  }

  /** `why` is a sentence without a final period. */
  noSourceError(why: string): SwarmError {
    const lacking = [...this.packs].filter(([, { missing }]) => !isEmpty(missing));
    const missingChunks = lacking.reduce((sum, [, { missing }]) => sum + countChunks(missing), 0);
    const packs = lacking.map(([pack]) => pack);
    const message = `no peer or origin could supply ${counted(missingChunks, 'chunk')} of ${counted(packs.length, 'pack')}. ${why}`;
    const details = { missingChunks, packs };
    return new SwarmError('SWARM_NO_SOURCE', message, { details, cause: this.originFailure?.error, canRetry: true });
  }
}

/** Whether a fetch with these options bypasses the cache. */
export function isUncached({ priority, onUncached }: FetchOptions): boolean {
  return priority === 'urgent' && onUncached !== undefined;
}

function sumOf(bytes: Record<SourceKind, number>): number {
  return bytes.local + bytes.peer + bytes.seeder + bytes.origin;
}
