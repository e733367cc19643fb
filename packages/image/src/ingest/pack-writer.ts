import { limits } from '@quarry/content';
import type { DedupScope, PackId, PackStage, PackCache } from '@quarry/content';
import { cacheFailure } from '../image-error.ts';
import { imageDefaults } from '../options.ts';
import type { Compute } from '../threads/compute.ts';
import { describePack } from './describe-pack.ts';
import { shareOf } from './ingest-share.ts';

export interface OwnLocation {
  readonly packNumber: number;
  readonly chunk: number;
}

/** A pack that an ingest is filling. */
export interface NewPack {
  readonly packNumber: number;
  readonly digests: Uint8Array;
  readonly lengths: number[];
  readonly chunks: Map<string, OwnLocation>;
  /** Chunk data that has been added but not yet passed to the cache. */
  readonly unsent: Uint8Array[];
  /** Whether the pack accepts no more chunks. */
  isFull: boolean;
}

export interface PackWriterDeps {
  readonly cache: PackCache;
  readonly compute: Pick<Compute, 'isThreaded' | 'write'>;
}

export interface PackWriterOptions {
  readonly dedupScope: DedupScope;
  /** The result of `saltSeed`, or undefined for public packs. */
  readonly seed?: Uint8Array | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Called before a pack becomes evictable, so that the ingest can reference it. */
  readonly onPack: (pack: PackId) => void;
}

/**
 * Writes an ingest's new chunks to new packs, in the order in which they are added. `add` only queues the data. A
 * background loop passes it to the cache and finishes each full pack while the next chunks are being hashed. A pack has
 * no ID until it is full, so chunks refer to it by sequence number, starting at 0 for this writer's first pack.
 */
export class PackWriter {
  readonly #deps: PackWriterDeps;
  readonly #options: PackWriterOptions;
  /** The packs that `find` searches. New chunks are added to the last one unless it is full. */
  readonly #packs: NewPack[] = [];
  /** Packs that the background loop has not started writing yet. */
  readonly #queue: NewPack[] = [];
  readonly #stages = new Set<PackStage>();
  readonly #running: Promise<void>;
  #isComplete = false;
  #failure: { readonly error: unknown } | undefined;
  #wake: (() => void) | undefined;
  #wakeCaller: (() => void) | undefined;
  readonly #waitingForWrites: { readonly addedBytes: number; readonly callback: () => void }[] = [];
  #packCount = 0;
  #addedBytes = 0;
  #writtenBytes = 0;
  /** Pack IDs, indexed by sequence number. */
  readonly #ids: PackId[] = [];
  /** Finished packs that were not already in the cache. */
  readonly newPacks: PackId[] = [];
  /** The number of packs that have been added to the cache with all of their chunks. */
  finishedPacks = 0;

  constructor(deps: PackWriterDeps, options: PackWriterOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#running = this.#run().catch(this.#fail('starting a new pack'));
  }

  /** Returns the location of an added chunk, unless `forget` has dropped its pack. */
  find(key: string): OwnLocation | undefined {
    return this.#packs.find(({ chunks }) => chunks.has(key))?.chunks.get(key);
  }

  /** Drops the first `count` packs from the index, because cache lookups now find their chunks. */
  forget(count: number): void {
    while (this.#packs[0] && this.#packs[0].packNumber < count) this.#packs.shift();
  }

  /** Queues a chunk. `bytes` must not be modified until a subsequent `whenWritten` callback has run. */
  add(key: string, digest: Uint8Array, bytes: Uint8Array): OwnLocation {
    const last = this.#packs.at(-1);
    const pack = last && !last.isFull ? last : this.#start();
    const location: OwnLocation = { packNumber: pack.packNumber, chunk: pack.lengths.length };
    pack.digests.set(digest, pack.lengths.length * limits.digestBytes);
    pack.lengths.push(bytes.length);
    pack.chunks.set(key, location);
    this.#addedBytes += bytes.length;
    appendView(pack.unsent, bytes);
    pack.isFull = pack.lengths.length === limits.maxChunksPerPack;
    this.#wake?.();
    return location;
  }

  /** Calls `callback` once all chunks added so far have been written. */
  whenWritten(callback: () => void): void {
    if (this.#writtenBytes === this.#addedBytes) callback();
    else this.#waitingForWrites.push({ addedBytes: this.#addedBytes, callback });
  }

  /**
   * Applies backpressure: resolves once at most `maxUnwrittenBytes` are queued. Rejects if the background loop has
   * failed.
   */
  async awaitSpace(): Promise<void> {
    const maxBytes = shareOf(imageDefaults.maxUnwrittenBytes, limits.maxPieceBytes);
    while (!this.#failure && this.#addedBytes - this.#writtenBytes > maxBytes)
      await new Promise<void>((resolve) => (this.#wakeCaller = resolve));
    if (this.#failure) throw this.#failure.error;
  }

  /** Finishes the last pack, and returns the IDs of all packs in sequence order. */
  async finish(): Promise<readonly PackId[]> {
    this.#isComplete = true;
    this.#wake?.();
    await this.#running;
    if (this.#failure) throw this.#failure.error;
    return this.#ids;
  }

  /** Discards all unfinished packs. Never rejects. */
  async discard(): Promise<void> {
    this.#isComplete = true;
    this.#failure ??= { error: new TypeError('this pack writer was discarded') };
    this.#wake?.();
    await this.#running;
    for (const stage of this.#stages) await stage.discard();
    this.#stages.clear();
  }

  #start(): NewPack {
    const pack: NewPack = {
      packNumber: this.#packCount,
      digests: new Uint8Array(limits.maxChunksPerPack * limits.digestBytes),
      lengths: [],
      chunks: new Map(),
      unsent: [],
      isFull: false,
    };
    this.#packCount += 1;
    this.#packs.push(pack);
    this.#queue.push(pack);
    return pack;
  }

  #onWritten(bytes: number): void {
    this.#writtenBytes += bytes;
    const waiting = this.#waitingForWrites;
    while (waiting[0] && waiting[0].addedBytes <= this.#writtenBytes) waiting.shift()?.callback();
    this.#wakeCaller?.();
  }

  #fail(doing: string): (error: unknown) => void {
    return (error) => {
      this.#failure ??= { error: cacheFailure(doing, error, this.#options.signal) };
      this.#wake?.();
      this.#wakeCaller?.();
    };
  }

  /** Resolves when there is more data to write, or when the writer is finished, is discarded or has failed. */
  #more(): Promise<void> {
    return new Promise((resolve) => (this.#wake = resolve));
  }

  async #run(): Promise<void> {
    const { cache } = this.#deps;
    const { signal } = this.#options;
    let finishing: Promise<void> = Promise.resolve();
    while (!this.#failure) {
      const pack = this.#queue.shift();
      if (!pack) {
        if (this.#isComplete) break;
        await this.#more();
        continue;
      }
      const stage = await cache.stagePack({ signal });
      this.#stages.add(stage);
      await this.#writeAll(pack, stage);
      await finishing; // finish one pack at a time, overlapped with writing the next
      if (this.#failure) break;
      finishing = this.#finishPack(pack, stage).catch(this.#fail('finishing a pack'));
    }
    await finishing;
  }

  async #writeAll(pack: NewPack, stage: PackStage): Promise<void> {
    const { compute } = this.#deps;
    const { signal } = this.#options;
    const inFlight: Promise<void>[] = [];
    while (!this.#failure) {
      const isOnWorker = compute.isThreaded && stage.appendBy !== undefined && isShared(pack.unsent[0]);
      const maxBytes = isOnWorker ? imageDefaults.threadWriteBytes : imageDefaults.writeBytes;
      const buffers = takeFirst(pack.unsent, maxBytes, isOnWorker);
      if (buffers.length === 0) {
        if (pack.isFull || this.#isComplete) break;
        await this.#more();
        continue;
      }
      const bytes = buffers.reduce((sum, { length }) => sum + length, 0);
      const appending = isOnWorker
        ? stage.appendBy?.(bytes, ({ fd, position }) => compute.write({ fd, position, parts: buffers }), { signal })
        : stage.append(buffers, { signal });
      const writing = appending?.catch(this.#fail('writing new chunks'));
      const before = inFlight.at(-1);
      inFlight.push(Promise.all([writing, before]).then(() => this.#onWritten(bytes)));
      if (inFlight.length >= imageDefaults.concurrentWrites) await inFlight.shift();
    }
    await Promise.all(inFlight);
  }

  async #finishPack(pack: NewPack, stage: PackStage): Promise<void> {
    const { cache } = this.#deps;
    const { dedupScope, seed, signal, onPack } = this.#options;
    const digests = pack.digests.subarray(0, pack.lengths.length * limits.digestBytes);
    const descriptor = await describePack(cache, { dedupScope, digests, lengths: pack.lengths }, { seed, signal });
    this.#ids[pack.packNumber] = descriptor.id;
    const isNew = cache.present(descriptor.id) === undefined;
    onPack(descriptor.id);
    if (isNew) this.newPacks.push(descriptor.id); // record it first, so that it can be deleted on failure
    await stage.finish(descriptor, { signal });
    this.#stages.delete(stage);
    this.finishedPacks += 1;
  }
}

/** Appends a view, merging it with the last one if they are adjacent so that consecutive chunks need only one write. */
function appendView(views: Uint8Array[], view: Uint8Array): void {
  const last = views.at(-1);
  if (last && last.buffer === view.buffer && last.byteOffset + last.byteLength === view.byteOffset) {
    views[views.length - 1] = new Uint8Array(last.buffer, last.byteOffset, last.byteLength + view.byteLength);
  } else views.push(view);
}

function isShared(view: Uint8Array | undefined): boolean {
  return view?.buffer instanceof SharedArrayBuffer;
}

/**
 * Removes and returns up to `maxBytes` from the front of `views`, splitting a view if necessary. With `onlyShared`,
 * stops before the first view that is not in shared memory.
 */
function takeFirst(views: Uint8Array[], maxBytes: number, onlyShared: boolean): Uint8Array[] {
  const taken: Uint8Array[] = [];
  let space = maxBytes;
  let count = 0;
  for (const view of views) {
    if (space === 0 || (onlyShared && !isShared(view))) break;
    if (view.length > space) {
      taken.push(view.subarray(0, space));
      views[count] = view.subarray(space);
      break;
    }
    taken.push(view);
    space -= view.length;
    count += 1;
  }
  views.splice(0, count);
  return taken;
}
