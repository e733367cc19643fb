import type { ProgressSource } from '@quarry/content';
import type { VerifiedBlock } from '@quarry/image';
import { unlessAborted, type Abortable, type Clock } from '@quarry/runtime';
import type { Observations } from './states.ts';
import type { KnownOrigin } from './direct/direct-read.ts';
import type { OriginScan } from './file/origin-scan.ts';

/** An image whose manifest is known. Its missing chunks are fetched while it is being read. */
export interface ClusterSource extends ProgressSource {
  readonly origin?: (KnownOrigin & { readonly scan: OriginScan }) | undefined;
  /**
   * Resolves to the block containing byte `at` once it has arrived. `at` must not decrease between calls. A pending
   * read can reject if a later call skips past it.
   */
  read(at: number): Promise<VerifiedBlock>;
  /** Whether byte `at` is known to be cached on this host. */
  has(at: number): boolean;
  /** See `ImageFile.recycle`. */
  recycle(bytes: Uint8Array): void;
  /**
   * Bytes received from the swarm in any order, including those that are about to be cached. Excludes bytes from the
   * origin.
   */
  arrivedBytes(): number;
  /** Number of notifications that other hosts are receiving parts of the image. */
  readonly spreads: number;
  /** Number of times that the download was found queued behind this host's other downloads. */
  readonly waits: number;
  /** The error that stopped the fetch, if any. The source retries after a delay. */
  readonly failure: { readonly error: unknown } | undefined;
  close(): Promise<void>;
}

/** The cluster operations that a download depends on. */
export interface ClusterPort {
  /**
   * Opens the image starting at byte `at`. Returns undefined if no host knows the image. `onChange` is called when the
   * source's fetch fails.
   */
  findSource(at: number, options: Abortable & { readonly onChange: () => void }): Promise<ClusterSource | undefined>;
  /**
   * See `Swarm.awaitSignature`. Resolves to false if no seeder was contacted. The property is undefined if the download
   * should not wait for a seeder.
   */
  readonly awaitSignature: ((abortOptions: Abortable) => Promise<boolean>) | undefined;
}

interface ResolverDeps {
  readonly cluster: ClusterPort;
  readonly clock: Clock;
  readonly retryMs: number;
  /** Time allowed for finding a manifest that a seeder has just signed. */
  readonly stallMs: number;
  /** Returns the offset of the download's next byte. */
  readonly position: () => number;
  readonly onFound: (source: ClusterSource) => void;
  /** Called with the error that prevents using a source, or with undefined if no host knows the image. */
  readonly onProblem: (error: unknown) => void;
  readonly onChange: () => void;
}

/** Maximum delay between lookups, as a multiple of `retryMs`. */
const MAX_PAUSE = 10;

/**
 * Looks up the signed manifest repeatedly until it has a source. If the first lookup fails, asks the seeders to sign
 * the image.
 */
export class Resolver {
  readonly #deps: ResolverDeps;
  readonly #closing = new AbortController();
  /** Aborted once the download stops waiting for a seeder, or immediately if it never waits. */
  readonly #waiting = new AbortController();
  readonly #tasks: Promise<unknown>[] = [];
  #hasAsked = false;
  #onDropped = (): void => {};
  source: ClusterSource | undefined;
  /** Whether a lookup has failed to find a source or has taken too long. */
  hasMissed = false;

  constructor(deps: ResolverDeps) {
    this.#deps = deps;
    if (!deps.cluster.awaitSignature) this.stopWaiting();
    this.#look().catch(() => {}); // rejects only when the resolver closes
  }

  /**
   * Returns what the cluster can provide now (see `Observations.source`). After the first failed lookup, this also
   * starts the wait for a seeder.
   */
  availableSource(): Observations['source'] {
    if (this.source) return this.source.failure ? 'none' : 'swarm';
    if (!this.hasMissed) return 'searching';
    if (this.#waiting.signal.aborted) return 'none';
    if (!this.#hasAsked) void this.#awaitSeeder();
    return 'seeder';
  }

  stopWaiting(): void {
    this.#waiting.abort(new Error('the download is no longer waiting for a seeder'));
  }

  /** Closes an unusable source and resumes the lookups. */
  drop(error: unknown): void {
    if (this.source) this.#tasks.push(this.source.close());
    this.source = undefined;
    this.hasMissed = true;
    this.#deps.onProblem(error);
    this.#onDropped();
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error('the download was closed'));
    this.stopWaiting();
    await Promise.all([...this.#tasks, this.source?.close()]);
  }

  /**
   * Waits for a seeder to sign the image. Lookups continue in the meantime and end the wait if they find the manifest.
   * Never rejects.
   */
  async #awaitSeeder(): Promise<void> {
    const { cluster, clock, stallMs, onProblem, onChange } = this.#deps;
    const { signal } = this.#waiting;
    this.#hasAsked = true;
    try {
      if (await cluster.awaitSignature?.({ signal })) await clock.sleep(stallMs, { signal });
    } catch (error) {
      if (!signal.aborted) onProblem(error);
    }
    this.stopWaiting();
    onChange();
  }

  async #look(): Promise<void> {
    const { cluster, clock, retryMs, position, onFound, onProblem, onChange } = this.#deps;
    const { signal } = this.#closing;
    const first = position();
    for (let failures = 0; ;) {
      try {
        const source = await cluster.findSource(position(), { signal, onChange });
        if (source && !signal.aborted) {
          this.source = source;
          this.stopWaiting();
          onFound(source);
          onChange();
          await unlessAborted(new Promise<void>((resolve) => (this.#onDropped = resolve)), { signal });
          failures += 1;
        } else if (source) await source.close();
        else if (this.#waiting.signal.aborted) onProblem(undefined);
      } catch (error) {
        signal.throwIfAborted();
        onProblem(error);
        failures += 1;
        // Repeated errors mean that this host cannot use the manifest, and waiting for a signature would not change
        // that.
        if (failures > 1) this.stopWaiting();
      }
      this.hasMissed = true;
      onChange();
      await clock.sleep(retryMs * Math.min(MAX_PAUSE, position() > first ? Infinity : 2 ** failures), { signal });
    }
  }
}
