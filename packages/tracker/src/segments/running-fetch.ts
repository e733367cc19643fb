import { addAll, countChunks, createChunkSet, intersect, isEmpty, minus, plainBytesOf } from '@quarry/content';
import type { ChunkSet, FetchProgress, PackDescriptor, PackId, SourceKind, Swarm } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import { counted } from '@quarry/runtime';
import { countInSegment } from './segment-sets.ts';

export type FetchOptions = NonNullable<Parameters<Swarm['fetch']>[1]>;

export interface WantedPack {
  readonly descriptor: PackDescriptor;
  readonly chunks: ChunkSet;
  readonly present: ChunkSet;
}

/** One call of `Swarm.fetch`: what it still lacks, and where the rest came from. */
export class RunningFetch {
  readonly id: number;
  readonly options: FetchOptions;
  readonly beganAtMs: number;
  readonly packs: Map<PackId, { readonly descriptor: PackDescriptor; readonly wanted: ChunkSet; missing: ChunkSet }> =
    new Map();
  readonly result: PromiseWithResolvers<void> = Promise.withResolvers();
  /** When something last arrived for this fetch, here or on other hosts. */
  movedAtMs: number;
  /** The last error of the origin, and when the origin may be used again. */
  originFailure: { readonly error: unknown; readonly untilMs: number } | undefined;
  /** See `UNTRUSTED_SPREAD_MS`. */
  believesUntilMs: number | undefined;
  corruptStreams = 0;
  readonly #bytes = { local: 0, peer: 0, seeder: 0, origin: 0 };
  readonly #wireBytes = { local: 0, peer: 0, seeder: 0, origin: 0 };
  #wantedBytes = 0;

  constructor(id: number, wants: readonly WantedPack[], options: FetchOptions, nowMs: number) {
    [this.id, this.options, this.beganAtMs, this.movedAtMs] = [id, options, nowMs, nowMs];
    for (const { descriptor, chunks, present } of wants) {
      const wanted = this.packs.get(descriptor.id)?.wanted ?? createChunkSet(descriptor.chunkCount);
      addAll(wanted, chunks);
      this.packs.set(descriptor.id, { descriptor, wanted, missing: minus(wanted, present) });
    }
    for (const { descriptor, missing } of this.packs.values()) this.#wantedBytes += plainBytesOf(descriptor, missing);
  }

  get isComplete(): boolean {
    return this.packs.values().every(({ missing }) => isEmpty(missing));
  }

  get hasOrigin(): boolean {
    return this.options.origin !== undefined && this.originFailure === undefined;
  }

  needs(pack: PackId, segment: number): boolean {
    const missing = this.packs.get(pack)?.missing;
    return missing !== undefined && countInSegment(missing, segment) > 0;
  }

  /** These chunks are present now. `wireShare`: bytes on the link for each plain byte. Returns whether any was new. */
  arrived(pack: PackId, chunks: ChunkSet, source: SourceKind, wireShare: number): boolean {
    const entry = this.packs.get(pack);
    const bytes = entry ? plainBytesOf(entry.descriptor, intersect(entry.missing, chunks)) : 0;
    if (!entry || bytes === 0) return false;
    entry.missing = minus(entry.missing, chunks);
    this.#bytes[source] += bytes;
    this.#wireBytes[source] += Math.round(bytes * wireShare);
    this.options.onProgress?.(this.progress());
    return true;
  }

  /** The store has dropped damaged chunks of the pack. They must arrive again. */
  lost(pack: PackId, present: ChunkSet): void {
    const entry = this.packs.get(pack);
    if (!entry) return;
    const again = minus(minus(entry.wanted, present), entry.missing);
    this.#wantedBytes += plainBytesOf(entry.descriptor, again);
    addAll(entry.missing, again);
  }

  progress(): FetchProgress {
    const sum = (bytes: Record<SourceKind, number>): number => bytes.local + bytes.peer + bytes.seeder + bytes.origin;
    return {
      wantedBytes: this.#wantedBytes,
      fetchedBytes: sum(this.#bytes),
      bytesBySource: { ...this.#bytes },
      wireBytes: sum(this.#wireBytes),
      wireBytesBySource: { ...this.#wireBytes },
    };
  }

  /** `why` is a sentence without its full stop. */
  noSourceError(why: string): SwarmError {
    const lacking = [...this.packs].filter(([, { missing }]) => !isEmpty(missing));
    const missingChunks = lacking.reduce((sum, [, { missing }]) => sum + countChunks(missing), 0);
    const packs = lacking.map(([pack]) => pack);
    const message = `no peer or origin has ${counted(missingChunks, 'chunk')} of ${counted(packs.length, 'pack')}. ${why}`;
    const details = { missingChunks, packs };
    return new SwarmError('SWARM_NO_SOURCE', message, { details, cause: this.originFailure?.error, canRetry: true });
  }
}
