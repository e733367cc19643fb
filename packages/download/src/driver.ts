import { NO_BYTES, sumSources, type DownloadProgress, type OriginImage } from '@quarry/content';
import { ImageError, imageDefaults, type ImageRange, type VerifiedStep } from '@quarry/image';
import { errorCode, isCodedError, unlessAborted, type Clock } from '@quarry/runtime';
import { DirectRead } from './direct/direct-read.ts';
import type { LimitedOrigin } from './direct/limited-origin.ts';
import { Meter } from './meter.ts';
import type { DownloadTuning } from './options.ts';
import { Resolver, type ClusterPort, type ClusterSource } from './resolver.ts';
import { initialState, nextState, type Observations } from './states.ts';

export interface DriverDeps {
  readonly cluster: ClusterPort;
  readonly origin: LimitedOrigin | undefined;
  readonly image: OriginImage;
  readonly clock: Clock;
  readonly tuning: DownloadTuning;
  readonly signal: AbortSignal | undefined;
  /** The origin rate limit in bytes per second, if known. */
  readonly originLimit?: (() => number) | undefined;
  /**
   * Returns a signal that is aborted while the cache is unavailable, in which case downloads do not wait for the cache.
   */
  readonly cacheLoss?: (() => AbortSignal) | undefined;
  /** Called when a source fails or is abandoned. The reason is an error code or `unknown-image`. */
  readonly onProblem?: ((reason: string) => void) | undefined;
}

const ZEROS = new Uint8Array(imageDefaults.stepBytes);
/** Maximum distance by which an origin read can lag behind the download position before a new read replaces it. */
const MAX_BEHIND_BYTES = 8 * 2 ** 20;

/** Runs the state machine of one download, taking each block from the cache or the origin, whichever can provide it. */
export class Driver {
  readonly #deps: DriverDeps;
  readonly #range: ImageRange;
  readonly #resolver: Resolver;
  readonly #sources: ClusterSource[] = [];
  readonly #meter = new Meter();
  #state = initialState;
  #at: number;
  #waits = 0;
  #direct: DirectRead | undefined;
  #cached: { readonly source: ClusterSource; readonly at: number; step?: VerifiedStep } | undefined;
  #lookupError: unknown;
  #originFailure: { error: unknown; sinceMs: number; retryAtMs: number } | undefined;
  #wake = (): void => {};
  #closed: Promise<void> | undefined;
  #cancelTick: (() => void) | undefined;

  constructor(deps: DriverDeps, range: ImageRange) {
    this.#deps = deps;
    this.#range = range;
    this.#at = range.from;
    deps.signal?.addEventListener('abort', this.#onAbort, { once: true });
    this.#resolver = new Resolver({
      ...deps,
      retryMs: deps.tuning.retryMs,
      stallMs: deps.tuning.stallMs,
      position: () => this.#at,
      onChange: this.#onChange,
      onFound: (source) => this.#adopt(source),
      onProblem: (error) => {
        this.#lookupError = error;
        deps.onProblem?.(error === undefined ? 'unknown-image' : (errorCode(error) ?? 'unknown'));
      },
    });
  }

  get source(): ClusterSource | undefined {
    return this.#resolver.source;
  }

  /** Whether any of the data delivered so far came from the cache. */
  get isFromCluster(): boolean {
    return this.#meter.cacheBytes > 0;
  }

  progress(): DownloadProgress {
    const direct = { ...NO_BYTES, origin: this.#meter.originBytes };
    const fetched = this.#sources.map((source) => ({ ...source.progress(), local: 0 }));
    const { peer, seeder, origin } = sumSources([direct, ...fetched]);
    const unreadBytes = this.#range.to - this.#at;
    const missingBytes = Math.min(unreadBytes, this.source?.progress().missingBytes ?? Infinity);
    return { peer, seeder, origin, missingBytes };
  }

  /** Returns the next buffer, or undefined at the end of the range. Must not be called concurrently. */
  async next(): Promise<Uint8Array | undefined> {
    const { clock, signal, tuning } = this.#deps;
    for (let waitedMs = 0; ; ) {
      signal?.throwIfAborted();
      if (this.#closed) throw new Error('the download was closed');
      const isEmpty = this.#range.from === this.#range.to;
      if (this.#at === this.#range.to && (!isEmpty || this.source || this.#resolver.offer() === 'none')) return;
      this.#leaveLostCache();
      const offer = this.#observe(waitedMs);
      const step = isEmpty ? undefined : (this.#fromCache() ?? this.#fromOrigin(offer));
      if (step) return this.#deliver(step);
      this.#throwIfNoSource(offer);
      const beganMs = clock.now();
      this.#cancelTick ??= clock.after(tuning.tickMs, () => {
        this.#cancelTick = undefined;
        this.#wake();
      });
      await new Promise<void>((resolve) => (this.#wake = resolve));
      waitedMs = clock.now() - beganMs;
    }
  }

  /** Cancels all pending reads and lookups. */
  close(): Promise<void> {
    if (this.#closed) return this.#closed;
    this.#onChange();
    this.#deps.signal?.removeEventListener('abort', this.#onAbort);
    this.#cancelTick?.();
    this.#closeDirect();
    const signal = this.#deps.cacheLoss?.();
    return (this.#closed = unlessAborted(this.#resolver.close(), { signal }).catch((error: unknown) => {
      if (!signal?.aborted) throw error;
    }));
  }

  readonly #onAbort = (): void => void this.close();

  /**
   * Wakes a waiting `next` call. Runs in a microtask, so that a change made by `next` just before it waits is not
   * missed.
   */
  readonly #onChange = (): void => queueMicrotask(() => this.#wake());

  #adopt(source: ClusterSource): void {
    if (this.#at === this.#range.from) {
      this.#closeDirect();
      this.#state = this.#state.name === 'direct' ? initialState : this.#state;
    }
    this.#sources.push(source);
    source.origin?.scan.setDirect(this.#direct !== undefined);
  }

  #observe(waitedMs: number): Observations['source'] {
    const { clock, tuning, origin, image, originLimit } = this.#deps;
    if (this.#state.lagMs >= tuning.stallMs) this.#resolver.hasMissed = true;
    const source = this.#resolver.offer();
    const scan = this.source?.origin?.scan;
    const isQueued = this.#direct?.isQueued === true || scan?.cursor.isQueued === true;
    const seen = this.#meter.observe(this.#sources, { source, waitedMs, isQueued });
    // Without an origin there is no fallback, so queuing behind this host's other downloads does not count as a stall.
    const waits = this.source?.waits ?? 0;
    if (!origin && waits > this.#waits) this.#meter.silentMs = 0;
    this.#waits = waits;
    const known = { remainingBytes: this.#range.to - this.#at, limitBytesPerSecond: originLimit?.() };
    // Do not count the wait as lag while the chunk fetch is itself waiting for the origin, because a direct read would
    // be no faster.
    const lateMs = scan?.isFilling ? 0 : waitedMs;
    this.#state = nextState(this.#state, { ...seen, ...known, waitedMs: lateMs }, clock.wallMs(), tuning);
    // Without range support, a second request would restart from the first byte.
    const isLastRequest = this.#direct?.hasBytes === true && origin?.canRange(image) === false;
    if (this.#state.name !== 'direct' && this.#direct && !isLastRequest) this.#closeDirect();
    scan?.setDirect(this.#direct !== undefined);
    return source;
  }

  #leaveLostCache(): void {
    const loss = this.#deps.cacheLoss?.();
    if (!loss?.aborted) return;
    // Keep a source that is still delivering data, unless its chunks would use disk space that Nova needs.
    const isDelivering = this.source !== undefined && this.#meter.silentMs < this.#deps.tuning.trialMs;
    if (isDelivering && errorCode(loss.reason) !== 'CACHE_DISK_FULL') return;
    if (this.source) this.#drop(loss.reason);
    this.#resolver.hasMissed = true;
    this.#resolver.stopWaiting();
  }

  #fromCache(): VerifiedStep | undefined {
    const source = this.source;
    const at = this.#at;
    if (!source) return undefined;
    if (this.#cached?.source === source && this.#cached.at === at) return this.#cached.step;
    const cached: { source: ClusterSource; at: number; step?: VerifiedStep } = (this.#cached = { source, at });
    const onError = (error: unknown): void => {
      if (this.source === source && this.#cached === cached) this.#drop(error);
    };
    void source
      .read(at)
      .then((step) => (cached.step = step), onError)
      .then(() => this.#wake());
    return undefined;
  }

  #fromOrigin(offer: Observations['source']): VerifiedStep | undefined {
    const { origin, image, clock, tuning } = this.#deps;
    const source = this.source;
    const at = this.#at;
    if (!origin || this.#state.name !== 'direct') return;
    if (source?.has(at) && this.#meter.silentMs < tuning.stallMs) return;
    if (this.#direct && !this.#isUsable(this.#direct, offer)) {
      this.#closeDirect();
      this.#onChange();
      return;
    }
    if (!this.#direct && this.#state.isTrial) this.#deps.onProblem?.('IMAGE_STALLED');
    if (this.#originFailure && clock.now() < this.#originFailure.retryAtMs) return;
    const onBytes = (bytes: number): void => void (this.#meter.originBytes += bytes);
    const deps = { origin, image, known: source?.origin, onBytes, onChange: this.#onChange };
    this.#direct ??= new DirectRead(deps, { from: at, to: this.#range.to });
    source?.origin?.scan.setDirect(true);
    const step = this.#direct.take(at);
    if (step) this.#originFailure = undefined;
    return step;
  }

  /**
   * Whether the direct read can continue. If it has failed or stalled, reports that and prepares the retry or fallback.
   */
  #isUsable(direct: DirectRead, offer: Observations['source']): boolean {
    const { origin, image, tuning } = this.#deps;
    // Without range support, a new request would receive the same data again and probably stall at the same offset.
    const isStalled = direct.hasBytes && this.#meter.originMs >= tuning.originStallMs && origin?.canRange(image);
    if (direct.failure) this.#noteFailure(direct.failure.error, offer);
    else if (isStalled) this.#deps.onProblem?.('IMAGE_STALLED');
    else {
      const isBehind = this.#at - direct.position > MAX_BEHIND_BYTES && origin?.canRange(image) === true;
      return !isBehind && !direct.isEnded && !direct.hasPassed(this.#at);
    }
    return false;
  }

  #noteFailure(error: unknown, offer: Observations['source']): void {
    const { clock, tuning, onProblem } = this.#deps;
    // A cache error makes the manifest's descriptors unavailable, so drop the cluster source and read the origin
    // without a manifest.
    if (this.source && isCacheError(error)) return this.#drop(error);
    onProblem?.(errorCode(error) ?? 'unknown');
    const sinceMs = this.#originFailure?.sinceMs ?? clock.now();
    // Do not wait if no data has been delivered yet: the caller can still report the origin's error, and its client can
    // retry.
    const mayWait = this.#at > this.#range.from && clock.now() - sinceMs < tuning.originStallMs;
    const mayRetry = errorCode(error) === 'ORIGIN_NO_RANGE' || (isTemporary(error) && (mayWait || offer === 'swarm'));
    const retryAtMs = mayRetry ? clock.now() + tuning.retryMs : Infinity;
    this.#originFailure = { error, sinceMs, retryAtMs };
  }

  #throwIfNoSource(offer: Observations['source']): void {
    const { origin, tuning } = this.#deps;
    const { silentMs, queuedMs } = this.#meter;
    const hasOrigin = origin !== undefined && this.#originFailure?.retryAtMs !== Infinity;
    const failure = this.source ? this.source.failure?.error : this.#lookupError;
    if (offer === 'none' && !hasOrigin) {
      const message = `no host in the cluster has image ${this.#deps.image.ref}`;
      throw this.#originFailure?.error ?? failure ?? new ImageError('IMAGE_NOT_FOUND', message, { canRetry: true });
    }
    const swarmMs = this.#state.sinceSpreadMs < tuning.stallMs ? tuning.spreadMs : tuning.stallMs;
    const maxSilentMs = hasOrigin ? tuning.idleTimeoutMs : swarmMs;
    if (silentMs >= maxSilentMs) throw stalled(silentMs, this.#at, this.#originFailure?.error);
    if (queuedMs >= tuning.queueMs && this.#at > this.#range.from) throw stalled(queuedMs, this.#at);
  }

  #deliver(step: VerifiedStep): Uint8Array {
    const { offset, bytes } = step;
    const from = this.#at;
    const to = Math.min(offset + step.length, this.#range.to, bytes ? Infinity : from + ZEROS.length);
    if (step === this.#cached?.step) {
      this.#meter.cacheBytes += to - from;
      this.#meter.queuedMs = 0;
    }
    this.#at = to;
    this.#meter.silentMs = 0;
    if (!bytes) return ZEROS.subarray(0, to - from);
    return to - from === bytes.length ? bytes : bytes.subarray(from - offset, to - offset);
  }

  #drop(error: unknown): void {
    this.#closeDirect();
    this.#resolver.drop(error);
    this.#onChange();
  }

  #closeDirect(): void {
    this.#direct?.close();
    this.#direct = undefined;
    this.#meter.originMs = 0;
    this.#meter.queuedMs = 0;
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

function stalled(ms: number, offset: number, cause?: unknown): ImageError {
  const message = `received no image data from Glance or other hosts for ${Math.round(ms / 1000)} s`;
  return new ImageError('IMAGE_STALLED', message, { details: { offset }, cause, canRetry: true });
}
