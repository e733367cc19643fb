import { NO_BYTES, sumSources, type DownloadProgress, type OriginImage } from '@quarry/content';
import { ImageError, imageDefaults, isTooLarge, type ImageRange, type VerifiedBlock } from '@quarry/image';
import { errorCode, unlessAborted, type Clock } from '@quarry/runtime';
import type { LimitedOrigin } from './direct/limited-origin.ts';
import { OriginFallback } from './origin-fallback.ts';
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

/** Runs the state machine of one download, taking each block from the cache or the origin, whichever can provide it. */
export class Driver {
  readonly #deps: DriverDeps;
  readonly #range: ImageRange;
  readonly #resolver: Resolver;
  /** Undefined if the download has no origin. */
  readonly #fallback: OriginFallback | undefined;
  readonly #sources: ClusterSource[] = [];
  readonly #meter = new Meter();
  #state = initialState;
  #at: number;
  #waits = 0;
  #cached: { readonly source: ClusterSource; readonly at: number; step?: VerifiedBlock } | undefined;
  #lookupError: unknown;
  #wake = (): void => {};
  #closed: Promise<void> | undefined;
  #cancelTick: (() => void) | undefined;

  constructor(deps: DriverDeps, range: ImageRange) {
    this.#deps = deps;
    this.#range = range;
    this.#at = range.from;
    deps.signal?.addEventListener('abort', this.#onAbort, { once: true });
    const { origin, image, clock, tuning } = deps;
    this.#fallback =
      origin &&
      new OriginFallback({
        origin,
        image,
        clock,
        tuning,
        meter: this.#meter,
        onChange: this.#onChange,
        onProblem: (reason) => deps.onProblem?.(reason),
        // The manifest's descriptors are unavailable without the cache, so continue without a manifest.
        onCacheError: (error) => this.#drop(error),
      });
    this.#resolver = new Resolver({
      ...deps,
      retryMs: deps.tuning.retryMs,
      stallMs: deps.tuning.stallMs,
      position: () => this.#at,
      onChange: this.#onChange,
      onFound: (source) => this.#adopt(source),
      onProblem: (error) => {
        this.#lookupError = error;
        const code = isTooLarge(error) ? 'IMAGE_TOO_LARGE' : errorCode(error);
        deps.onProblem?.(error === undefined ? 'unknown-image' : (code ?? 'unknown'));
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
    for (let waitedMs = 0; ;) {
      signal?.throwIfAborted();
      if (this.#closed) throw new Error('the download was closed');
      const isEmpty = this.#range.from === this.#range.to;
      if (this.#at === this.#range.to && (!isEmpty || this.source || this.#resolver.availableSource() === 'none'))
        return;
      this.#leaveLostCache();
      const available = this.#observe(waitedMs);
      const step = isEmpty ? undefined : (this.#fromCache() ?? this.#fromOrigin(available));
      if (step) return this.#deliver(step);
      this.#throwIfNoSource(available);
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
    this.#fallback?.stop();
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
      this.#fallback?.stop();
      this.#state = this.#state.name === 'direct' ? initialState : this.#state;
    }
    this.#sources.push(source);
    source.origin?.scan.setDirect(this.#fallback?.isReading === true);
  }

  #observe(waitedMs: number): Observations['source'] {
    const { clock, tuning, origin, originLimit } = this.#deps;
    if (this.#state.lagMs >= tuning.stallMs) this.#resolver.hasMissed = true;
    const source = this.#resolver.availableSource();
    const scan = this.source?.origin?.scan;
    const isQueued = this.#fallback?.isQueued === true || scan?.cursor.isQueued === true;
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
    if (this.#state.name !== 'direct' && this.#fallback?.isReading && !this.#fallback.cannotResume)
      this.#fallback.stop();
    scan?.setDirect(this.#fallback?.isReading === true);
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

  #fromCache(): VerifiedBlock | undefined {
    const source = this.source;
    const at = this.#at;
    if (!source) return undefined;
    if (this.#cached?.source === source && this.#cached.at === at) return this.#cached.step;
    const cached: { source: ClusterSource; at: number; step?: VerifiedBlock } = (this.#cached = { source, at });
    const onError = (error: unknown): void => {
      if (this.source === source && this.#cached === cached) this.#drop(error);
    };
    void source
      .read(at)
      .then((step) => (cached.step = step), onError)
      .then(() => this.#wake());
    return undefined;
  }

  #fromOrigin(available: Observations['source']): VerifiedBlock | undefined {
    const source = this.source;
    const at = this.#at;
    if (!this.#fallback || this.#state.name !== 'direct') return undefined;
    if (source?.has(at) && this.#meter.silentMs < this.#deps.tuning.stallMs) return undefined;
    const step = this.#fallback.take({
      at,
      to: this.#range.to,
      known: source?.origin,
      hasDelivered: at > this.#range.from,
      hasSwarm: available === 'swarm',
      isTrial: this.#state.isTrial,
    });
    if (this.#fallback.isReading) source?.origin?.scan.setDirect(true);
    return step;
  }

  #throwIfNoSource(available: Observations['source']): void {
    const { origin, tuning } = this.#deps;
    const { silentMs, queuedMs } = this.#meter;
    const originFailure = this.#fallback?.failure;
    const hasOrigin = origin !== undefined && originFailure?.retryAtMs !== Infinity;
    const failure = this.source ? this.source.failure?.error : this.#lookupError;
    if (available === 'none' && !hasOrigin) {
      const message = `no host in the cluster has image ${this.#deps.image.ref}`;
      throw originFailure?.error ?? failure ?? new ImageError('IMAGE_NOT_FOUND', message, { canRetry: true });
    }
    const swarmMs = this.#state.sinceSpreadMs < tuning.stallMs ? tuning.spreadMs : tuning.stallMs;
    const maxSilentMs = hasOrigin ? tuning.idleTimeoutMs : swarmMs;
    if (silentMs >= maxSilentMs) throw stalled(silentMs, this.#at, originFailure?.error);
    if (queuedMs >= tuning.queueMs && this.#at > this.#range.from) throw stalled(queuedMs, this.#at);
  }

  #deliver(step: VerifiedBlock): Uint8Array {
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
    this.#fallback?.stop();
    this.#resolver.drop(error);
    this.#onChange();
  }
}

function stalled(ms: number, offset: number, cause?: unknown): ImageError {
  const message = `received no image data from Glance or other hosts for ${Math.round(ms / 1000)} s`;
  return new ImageError('IMAGE_STALLED', message, { details: { offset }, cause, canRetry: true });
}
