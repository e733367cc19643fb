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

/** A pack that an ingest fills. */
export interface NewPack {
  readonly packNumber: number;
  readonly digests: Uint8Array;
  readonly lengths: number[];
  readonly chunks: Map<string, OwnLocation>;
  /** Added and not yet handed to the cache. */
  readonly unsent: Uint8Array[];
  /** No chunk is added any more. */
  isFull: boolean;
}

export interface PackWriterDeps {
  readonly cache: PackCache;
  readonly compute: Pick<Compute, 'isThreaded' | 'write'>;
}

export interface PackWriterOptions {
  readonly dedupScope: DedupScope;
  /** From `saltSeed`. Undefined for public packs. */
  readonly seed?: Uint8Array | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Called before a pack becomes evictable, so that the ingest can reference it. */
  readonly onPack: (pack: PackId) => void;
}

/**
 * Writes an ingest's new chunks into new packs, in the order in which they are added. Adding only notes the bytes. A
 * loop in the background passes them to the cache and finishes each full pack, while the next chunks are hashed.
 * A pack has no id before it is full, so chunks refer to the number of the pack: 0 is the first pack of this writer.
 */
export class PackWriter {
  readonly #deps: PackWriterDeps;
  readonly #options: PackWriterOptions;
  /** The packs whose chunks `find` knows. The last one takes chunks unless it is full. */
  readonly #packs: NewPack[] = [];
  /** The packs that the loop has not begun to write. */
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
  /** By number of the pack. */
  readonly #ids: PackId[] = [];
  /** The packs that were finished and not known before. */
  readonly newPacks: PackId[] = [];
  /** How many packs the cache knows by now, with all their chunks. */
  finishedPacks = 0;

  constructor(deps: PackWriterDeps, options: PackWriterOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#running = this.#run().catch(this.#fail('a pack was begun'));
  }

  /** Where an added chunk lies, unless its pack was forgotten. */
  find(key: string): OwnLocation | undefined {
    return this.#packs.find(({ chunks }) => chunks.has(key))?.chunks.get(key);
  }

  /** Forgets the chunks of the first `count` packs, which the cache finds by now. */
  forget(count: number): void {
    while (this.#packs[0] && this.#packs[0].packNumber < count) this.#packs.shift();
  }

  /** `bytes` must not change until a later `whenWritten` calls back. */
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

  /** Calls back when all chunks so far are written. */
  whenWritten(callback: () => void): void {
    if (this.#writtenBytes === this.#addedBytes) callback();
    else this.#waitingForWrites.push({ addedBytes: this.#addedBytes, callback });
  }

  /** Resolves when at most `maxUnwrittenBytes` wait. Rejects with the error of the loop. */
  async awaitSpace(): Promise<void> {
    const maxBytes = shareOf(imageDefaults.maxUnwrittenBytes, limits.maxPieceBytes);
    while (!this.#failure && this.#addedBytes - this.#writtenBytes > maxBytes)
      await new Promise<void>((resolve) => (this.#wakeCaller = resolve));
    if (this.#failure) throw this.#failure.error;
  }

  /** Finishes the last pack. Returns the ids of all packs, by number. */
  async finish(): Promise<readonly PackId[]> {
    this.#isComplete = true;
    this.#wake?.();
    await this.#running;
    if (this.#failure) throw this.#failure.error;
    return this.#ids;
  }

  /** Drops what is not finished; never rejects. */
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

  /** Resolves when there is more to write, or the pack has ended. */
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
      await finishing; // one at a time, while the next pack is being written
      if (this.#failure) break;
      finishing = this.#finishPack(pack, stage).catch(this.#fail('a pack was finished'));
    }
    await finishing;
  }

  async #writeAll(pack: NewPack, stage: PackStage): Promise<void> {
    const { compute } = this.#deps;
    const { signal } = this.#options;
    const underWay: Promise<void>[] = [];
    while (!this.#failure) {
      const isElsewhere = compute.isThreaded && stage.appendBy !== undefined && isShared(pack.unsent[0]);
      const maxBytes = isElsewhere ? imageDefaults.threadWriteBytes : imageDefaults.writeBytes;
      const buffers = takeFirst(pack.unsent, maxBytes, isElsewhere);
      if (buffers.length === 0) {
        if (pack.isFull || this.#isComplete) break;
        await this.#more();
        continue;
      }
      const bytes = buffers.reduce((sum, { length }) => sum + length, 0);
      const appending = isElsewhere
        ? stage.appendBy?.(bytes, ({ fd, position }) => compute.write({ fd, position, parts: buffers }), { signal })
        : stage.append(buffers, { signal });
      const writing = appending?.catch(this.#fail('new chunks were written'));
      const before = underWay.at(-1);
      underWay.push(Promise.all([writing, before]).then(() => this.#onWritten(bytes)));
      if (underWay.length >= imageDefaults.concurrentWrites) await underWay.shift();
    }
    await Promise.all(underWay);
  }

  async #finishPack(pack: NewPack, stage: PackStage): Promise<void> {
    const { cache } = this.#deps;
    const { dedupScope, seed, signal, onPack } = this.#options;
    const digests = pack.digests.subarray(0, pack.lengths.length * limits.digestBytes);
    const descriptor = await describePack(cache, { dedupScope, digests, lengths: pack.lengths }, { seed, signal });
    this.#ids[pack.packNumber] = descriptor.id;
    const isNew = cache.present(descriptor.id) === undefined;
    onPack(descriptor.id);
    if (isNew) this.newPacks.push(descriptor.id); // listed first, so that a failure can delete it
    await stage.finish(descriptor, { signal });
    this.#stages.delete(stage);
    this.finishedPacks += 1;
  }
}

/** Adds a view, or extends the last one if they are adjacent, so that consecutive chunks need one write. */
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
 * Takes views from the front: at most `maxBytes`, but at least one; a larger one is split. With `onlyShared` it ends
 * before the first view that is not shared.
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
