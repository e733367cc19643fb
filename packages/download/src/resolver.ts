import type { ProgressSource } from '@quarry/content';
import type { VerifiedStep } from '@quarry/image';
import { unlessAborted, type Abortable, type Clock } from '@quarry/runtime';
import type { Observations } from './states.ts';
import type { KnownOrigin } from './direct/direct-read.ts';
import type { OriginPass } from './file/origin-pass.ts';

/** An image whose manifest is known. Its missing chunks arrive while it is read. */
export interface ClusterSource extends ProgressSource {
  readonly origin?: (KnownOrigin & { readonly pass: OriginPass }) | undefined;
  /** Resolves to the block with byte `at` when it has arrived. `at` must not decrease. May reject if it is skipped. */
  read(at: number): Promise<VerifiedStep>;
  /** Whether byte `at` is known to be on this host. */
  has(at: number): boolean;
  /** See `ImageFile.recycle`. */
  recycle(bytes: Uint8Array): void;
  /** Bytes that have arrived, in any order, or are about to be complete. Bytes from the origin do not count. */
  arrivedBytes(): number;
  /** How often other hosts have received parts of the image. */
  readonly spreads: number;
  /** How often the download was found waiting behind other downloads of this host. */
  readonly waits: number;
  /** Why no chunks arrive. The source tries again after a pause. */
  readonly failure: { readonly error: unknown } | undefined;
  close(): Promise<void>;
}

/** What a download asks of the cluster. */
export interface ClusterPort {
  /** Opens the image from byte `at` on. Undefined if no host knows it. `onChange` is called when its fetch fails. */
  findSource(at: number, options: Abortable & { readonly onChange: () => void }): Promise<ClusterSource | undefined>;
  /** See `Swarm.awaitSignature`. Resolves to false if it did not ask. Undefined if the download does not wait. */
  readonly awaitSignature: ((abortOptions: Abortable) => Promise<boolean>) | undefined;
}

interface ResolverDeps {
  readonly cluster: ClusterPort;
  readonly clock: Clock;
  readonly retryMs: number;
  /** Time for the lookup of a manifest that a seeder has just signed. */
  readonly stallMs: number;
  /** The next byte of the download. */
  readonly position: () => number;
  readonly onFound: (source: ClusterSource) => void;
  /** Called with the reason why there is no source; undefined if no host knows the image. */
  readonly onTrouble: (error: unknown) => void;
  readonly onChange: () => void;
}

/** Longest pause between two lookups, as a multiple of `retryMs`. */
const MAX_PAUSE = 10;

/** Looks for the signed manifest until it has a source. If the first lookup finds none, it asks the seeders for one. */
export class Resolver {
  readonly #deps: ResolverDeps;
  readonly #closing = new AbortController();
  /** Aborted when the download does not wait for a seeder, or not any more. */
  readonly #waiting = new AbortController();
  readonly #tasks: Promise<unknown>[] = [];
  #hasAsked = false;
  #onDropped = (): void => {};
  source: ClusterSource | undefined;
  /** Whether a lookup has ended without a source, or has taken too long. */
  hasMissed = false;

  constructor(deps: ResolverDeps) {
    this.#deps = deps;
    if (!deps.cluster.awaitSignature) this.stopWaiting();
    this.#look().catch(() => {}); // rejects only when the resolver closes
  }

  /** Asks the seeders when a lookup has missed for the first time. */
  offer(): Observations['source'] {
    if (this.source) return this.source.failure ? 'none' : 'swarm';
    if (!this.hasMissed) return 'searching';
    if (this.#waiting.signal.aborted) return 'none';
    if (!this.#hasAsked) void this.#awaitSeeder();
    return 'seeder';
  }

  stopWaiting(): void {
    this.#waiting.abort(new Error('the download does not wait for a seeder any more'));
  }

  /** Closes a source that cannot be used, and looks for another one. */
  drop(error: unknown): void {
    if (this.source) this.#tasks.push(this.source.close());
    this.source = undefined;
    this.hasMissed = true;
    this.#deps.onTrouble(error);
    this.#onDropped();
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error('the download has ended'));
    this.stopWaiting();
    await Promise.all([...this.#tasks, this.source?.close()]);
  }

  /** Never rejects. The lookups continue meanwhile, and end the wait when they find the manifest. */
  async #awaitSeeder(): Promise<void> {
    const { cluster, clock, stallMs, onTrouble, onChange } = this.#deps;
    const { signal } = this.#waiting;
    this.#hasAsked = true;
    try {
      if (await cluster.awaitSignature?.({ signal })) await clock.sleep(stallMs, { signal });
    } catch (error) {
      if (!signal.aborted) onTrouble(error);
    }
    this.stopWaiting();
    onChange();
  }

  async #look(): Promise<void> {
    const { cluster, clock, retryMs, position, onFound, onTrouble, onChange } = this.#deps;
    const { signal } = this.#closing;
    const first = position();
    for (let failures = 0; ; ) {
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
        else if (this.#waiting.signal.aborted) onTrouble(undefined);
      } catch (error) {
        signal.throwIfAborted();
        onTrouble(error);
        failures += 1;
        // This host cannot use the manifest. A signature does not change that.
        if (failures > 1) this.stopWaiting();
      }
      this.hasMissed = true;
      onChange();
      await clock.sleep(retryMs * Math.min(MAX_PAUSE, position() > first ? Infinity : 2 ** failures), { signal });
    }
  }
}
