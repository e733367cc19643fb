import type { OriginImage } from '@quarry/content';
import { ImageError, type VerifiedBlock } from '@quarry/image';
import { errorCode, isCodedError, type Clock } from '@quarry/runtime';
import type { Meter } from './meter.ts';
import type { DownloadTuning } from './options.ts';
import { DirectRead, type KnownOrigin } from './direct/direct-read.ts';
import type { LimitedOrigin } from './direct/limited-origin.ts';

export interface OriginFallbackDeps {
  readonly origin: LimitedOrigin;
  readonly image: OriginImage;
  readonly clock: Clock;
  readonly tuning: Pick<DownloadTuning, 'retryMs'>;
  readonly meter: Meter;
  /** Called when `take` may have a different result. */
  readonly onChange: () => void;
  /** Called with an error code when a read fails. */
  readonly onProblem: (reason: string) => void;
  /** Called instead of `onProblem` if the cache fails during a read that verifies and caches the data. */
  readonly onCacheError: (error: unknown) => void;
}

/** The download's state at the time of a `take` call. */
export interface OriginDemand {
  /** The offset of the next byte, and the end of the download's range. */
  readonly at: number;
  readonly to: number;
  readonly known: KnownOrigin | undefined;
  /** Whether the download has already delivered data to its client. */
  readonly hasDelivered: boolean;
  /** Whether the swarm is still fetching the image. */
  readonly hasSwarm: boolean;
  /** Whether the download reads from the origin because the swarm is too slow. */
  readonly isTrial: boolean;
}

/** Maximum distance by which a read can lag behind the download position before a new read replaces it. */
const MAX_BEHIND_BYTES = 8 * 2 ** 20;

/**
 * A download's access to the origin. It runs at most one `DirectRead`, and replaces one that fails or lags. The origin
 * itself resumes interrupted responses and decides when to give up.
 */
export class OriginFallback {
  readonly #deps: OriginFallbackDeps;
  #read: DirectRead | undefined;
  /** The most recent failure, until data arrives again. `retryAtMs` is Infinity if retrying cannot help. */
  failure: { readonly error: unknown; readonly retryAtMs: number } | undefined;

  constructor(deps: OriginFallbackDeps) {
    this.#deps = deps;
  }

  get isReading(): boolean {
    return this.#read !== undefined;
  }

  /** Whether the read is waiting for the origin rate limit. */
  get isQueued(): boolean {
    return this.#read?.isQueued === true;
  }

  /** Whether the origin has no range support, so that a second request would restart from the first byte. */
  get cannotResume(): boolean {
    const { origin, image } = this.#deps;
    return this.#read?.hasBytes === true && !origin.canRange(image);
  }

  /** Returns the block that contains the next byte if it has arrived. Otherwise starts or continues a read. */
  take(demand: OriginDemand): VerifiedBlock | undefined {
    const { origin, image, clock, meter, onChange, onProblem } = this.#deps;
    const { at, to, known } = demand;
    if (this.#read && !this.#canContinue(this.#read, demand)) {
      this.stop();
      onChange();
      return undefined;
    }
    if (!this.#read && demand.isTrial) onProblem('IMAGE_STALLED');
    if (this.failure && clock.now() < this.failure.retryAtMs) return undefined;
    const onBytes = (bytes: number): void => void (meter.originBytes += bytes);
    this.#read ??= new DirectRead({ origin, image, known, onBytes, onChange }, { from: at, to });
    const step = this.#read.take(at);
    if (step) this.failure = undefined;
    return step;
  }

  /** Cancels the current read. A later `take` starts a new one. */
  stop(): void {
    this.#read?.close();
    this.#read = undefined;
    this.#deps.meter.queuedMs = 0;
  }

  /** If the read has failed, also reports that. */
  #canContinue(read: DirectRead, demand: OriginDemand): boolean {
    const { origin, image } = this.#deps;
    if (read.failure) {
      this.#noteFailure(read.failure.error, demand);
      return false;
    }
    const isBehind = origin.canRange(image) && demand.at - read.position > MAX_BEHIND_BYTES;
    return !isBehind && !read.isEnded && !read.hasPassed(demand.at);
  }

  #noteFailure(error: unknown, { known, hasDelivered, hasSwarm }: OriginDemand): void {
    const { clock, tuning, onProblem, onCacheError } = this.#deps;
    if (known && isCacheError(error)) return onCacheError(error);
    onProblem(errorCode(error) ?? 'unknown');
    // With no data delivered and no other source, the caller reports the origin's error, and its client can retry.
    const mayRetry = errorCode(error) === 'ORIGIN_NO_RANGE' || (isTemporary(error) && (hasDelivered || hasSwarm));
    this.failure = { error, retryAtMs: mayRetry ? clock.now() + tuning.retryMs : Infinity };
  }
}

function isCacheError(error: unknown): boolean {
  const code = errorCode(error) ?? '';
  const isOriginError = code === 'IMAGE_ORIGIN_MISMATCH' || code === 'IMAGE_STALLED';
  return code.startsWith('CACHE_') || (error instanceof ImageError && !isOriginError);
}

/** Whether retrying the origin may help. It does not help with local cache errors or data mismatches. */
function isTemporary(error: unknown): boolean {
  return isCodedError(error) && error.canRetry && !(error instanceof ImageError);
}
