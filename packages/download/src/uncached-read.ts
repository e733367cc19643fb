import { NO_BYTES, sumSources, type BytesBySource, type PackDescriptor } from '@quarry/content';
import type { FetchProgress, PackId } from '@quarry/content';
import { packsIn, type ImageRange, type VerifiedBlock } from '@quarry/image';
import { unlessAborted, type Abortable } from '@quarry/runtime';
import type { ImageFile, ImageFileDeps } from './file/file-port.ts';
import { readUncached } from './file/read-uncached.ts';

const WINDOW_BYTES = 4 * 2 ** 20;
/** The number of windows that are fetched concurrently, which limits memory use. */
const MAX_WINDOWS = 4;

interface UncachedOptions extends Abortable {
  readonly range: ImageRange;
  /** Whether the download can read from the origin if no host has a chunk. Otherwise it waits for a seeder. */
  readonly hasOrigin: boolean;
  /** Called when `failure` may have changed. */
  readonly onChange: () => void;
}

interface Window {
  readonly canceling: AbortController;
  readonly block: PromiseWithResolvers<VerifiedBlock>;
  failure?: { readonly error: unknown } | undefined;
}

/**
 * Passes an image that does not fit in the cache from other hosts to the client through memory, so that a small cache
 * does not send the download to the Glance store.
 */
export class UncachedRead {
  bytesBySource: BytesBySource = NO_BYTES;
  readonly #deps: ImageFileDeps;
  readonly #file: ImageFile;
  readonly #options: UncachedOptions;
  /** In file order, by offset. The first is the one that the client is waiting for. */
  readonly #windows = new Map<number, Window>();

  constructor(deps: ImageFileDeps, file: ImageFile, options: UncachedOptions) {
    this.#deps = deps;
    this.#file = file;
    this.#options = options;
  }

  /** Why the current window cannot be fetched. Later windows are tried regardless. */
  get failure(): Window['failure'] {
    return this.#windows.values().next().value?.failure;
  }

  /** See `ClusterSource.read`. Stays pending after a failure, until a later call skips the window. */
  read(at: number): Promise<VerifiedBlock> {
    const { range, signal } = this.#options;
    const first = at - ((at - range.from) % WINDOW_BYTES);
    for (const [from, { canceling }] of this.#windows) {
      if (from >= first) break;
      canceling.abort(SKIPPED);
      this.#windows.delete(from);
    }
    for (let from = first; from < Math.min(range.to, first + MAX_WINDOWS * WINDOW_BYTES); from += WINDOW_BYTES)
      if (!this.#windows.has(from)) this.#open({ from, to: Math.min(range.to, from + WINDOW_BYTES) });
    const { block, canceling } = this.#windows.get(first) as Window;
    return unlessAborted(block.promise, { signal: AbortSignal.any([signal, canceling.signal]) });
  }

  #open(range: ImageRange): void {
    const window: Window = { canceling: new AbortController(), block: Promise.withResolvers() };
    const setFailure = (failure: Window['failure']): void => {
      window.failure = failure;
      this.#options.onChange();
    };
    this.#windows.set(range.from, window);
    const signal = AbortSignal.any([this.#options.signal, window.canceling.signal]);
    const onNoSource = (): void => {
      if (this.#options.hasOrigin) setFailure({ error: NO_SOURCE });
      else this.#deps.swarm.reportNoSource(this.#file.record);
    };
    this.#fetch(range, { signal, onNoSource }).then(
      (bytes) => {
        window.block.resolve({ offset: range.from, length: bytes.length, bytes });
        setFailure(undefined);
      },
      (error: unknown) => setFailure({ error }),
    );
  }

  async #fetch(range: ImageRange, options: Abortable & { readonly onNoSource: () => void }): Promise<Uint8Array> {
    const file = this.#file;
    const { manifest } = file;
    const { signal } = options;
    if (file.has(range)) return Buffer.concat(await Array.fromAsync(file.read([range], { signal })));
    const descriptorOf = await file.describe([range], { signal });
    const described = new Map<PackId, PackDescriptor>(packsIn(manifest, [range]).map((id) => [id, descriptorOf(id)]));
    let counted = NO_BYTES;
    const onProgress = ({ bytesBySource: now }: FetchProgress): void => {
      const added = { ...NO_BYTES, peer: now.peer - counted.peer, seeder: now.seeder - counted.seeder };
      counted = now;
      this.bytesBySource = sumSources([this.bytesBySource, added]);
    };
    return await readUncached(this.#deps, { manifest, described }, range, { ...options, onProgress });
  }
}

const SKIPPED = new Error('these bytes were already delivered');
const NO_SOURCE = new Error('no host has these chunks');
