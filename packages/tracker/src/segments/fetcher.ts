/** Implements `Swarm.fetch`: reports this host's needs to the tracker and runs the streams that the tracker assigns. */
import type { FetchReport, PackId, PackWant } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import { FetchTable } from './fetch-table.ts';
import type { Fetcher, FetcherDeps, FetcherStats, StreamEvent } from './fetcher-port.ts';
import { Receiving } from './receiving.ts';
import { createReporter } from './reporter.ts';
import type { Reporter } from './reporter.ts';
import { isUncached, RunningFetch } from './running-fetch.ts';
import type { FetchOptions, WantedPack } from './running-fetch.ts';
import { REPORT_MS, segmentChannel, UNTRUSTED_SPREAD_MS } from './segment-messages.ts';
import type { SegmentNotice } from './segment-messages.ts';
import { createSegmentQueries } from './segment-queries.ts';

/**
 * Creates the fetcher. A fetch that is not paused fails if neither this host nor any other makes progress on its data
 * for `giveUpMs`.
 */
export function createFetcher(deps: FetcherDeps, options: { readonly giveUpMs: number }): Fetcher {
  const fetcher = new SegmentFetcher(deps, options.giveUpMs);
  return {
    ...createSegmentQueries(deps),
    fetch: (wants, fetchOptions = {}) => fetcher.fetch(wants, fetchOptions),
    runningStreams: () => fetcher.runningStreams(),
    stats: () => fetcher.stats(),
    close: () => fetcher.close(),
  };
}

class SegmentFetcher {
  readonly #deps: FetcherDeps;
  readonly #giveUpMs: number;
  readonly #fetches: FetchTable;
  readonly #receiving: Receiving;
  readonly #reporter: Reporter;
  readonly #stop: readonly (() => void)[];
  #tickedAtMs = -Infinity;
  #cancelTick: (() => void) | undefined;
  #closed: SwarmError | undefined;

  constructor(deps: FetcherDeps, giveUpMs: number) {
    const { client, cache, clock } = deps;
    this.#deps = deps;
    this.#giveUpMs = giveUpMs;
    this.#fetches = new FetchTable(clock, (fetch) => this.#reportNeeds(fetch));
    const send = client.open(segmentChannel, {
      onConnect: () => {
        this.#reporter.reportAll();
        for (const fetch of this.#fetches.all) this.#reportNeeds(fetch);
      },
      onNotice: (notice) => this.#handle(notice),
    });
    this.#reporter = createReporter({
      cache,
      send,
      review: (changed) => this.#review(changed),
      needsOf: (pack) => this.#receiving.planner.needsOf(pack),
      progress: () => this.#receiving.progress(),
    });
    this.#receiving = new Receiving(deps, this.#fetches, this.#reporter);
    this.#stop = [
      cache.onPresent(
        (pack, piece, mask) => this.#receiving.notePresent(pack, { piece, mask }) || this.#reporter.changed(pack),
      ),
      cache.onAbsent((pack) => this.#reporter.changed(pack)),
    ];
  }

  async fetch(wants: readonly PackWant[], options: FetchOptions): Promise<FetchReport> {
    const { cache, clock } = this.#deps;
    const { signal } = options;
    const reference = cache.reference(wants.map(({ pack }) => pack));
    let onAbort = (): void => {};
    try {
      const isDescribed = wants.every(({ descriptor }) => descriptor !== undefined);
      const described = isDescribed ? wants : await Promise.all(wants.map((want) => this.#describe(want, options)));
      if (this.#closed) throw this.#closed;
      signal?.throwIfAborted();
      const packs = described.map((want) => this.#wantedPackOf(want, options));
      const fetch = new RunningFetch(packs, options, clock.now());
      if (!fetch.isComplete) {
        onAbort = () => this.#fetches.fail(fetch, signal?.reason);
        signal?.addEventListener('abort', onAbort);
        this.#begin(fetch);
        await fetch.result.promise;
      }
      const durationMs = clock.now() - fetch.beganAtMs;
      return { ...fetch.progress(), durationMs };
    } finally {
      signal?.removeEventListener('abort', onAbort);
      reference.release();
    }
  }

  runningStreams(): StreamEvent[] {
    return this.#receiving.streams.current().flatMap((stream) => {
      const result = stream.transfer?.soFar?.();
      return result ? [stream.eventOf(result, this.#deps.clock.now())] : [];
    });
  }

  stats(): FetcherStats {
    const { planner, streams, bytesBySource, corruptStreams } = this.#receiving;
    const waiting = planner.waitingSegments();
    return {
      fetches: this.#fetches.all.size,
      streams: streams.size,
      waitingSegments: waiting.length,
      unavailableSegments: waiting.filter((id) => this.#fetches.isUnavailable(id)).length,
      receivedBySource: { ...bytesBySource },
      corruptStreams,
    };
  }

  async close(): Promise<void> {
    this.#closed = new SwarmError('SWARM_CLOSED', 'Quarry is shutting down on this host');
    for (const fetch of this.#fetches.all) this.#fetches.fail(fetch, this.#closed);
    for (const stop of this.#stop) stop();
    this.#cancelTick?.();
    await this.#receiving.close();
  }

  async #describe(want: PackWant, { signal }: FetchOptions): Promise<PackWant> {
    return { ...want, descriptor: want.descriptor ?? (await this.#deps.cache.findPack(want.pack, { signal })) };
  }

  #wantedPackOf({ pack, chunks, descriptor }: PackWant, options: FetchOptions): WantedPack {
    const present = isUncached(options) ? undefined : this.#deps.cache.present(pack);
    if (descriptor && (present || isUncached(options))) return { descriptor, chunks, present };
    throw new SwarmError('SWARM_NO_SOURCE', `pack ${pack} is not in this host's cache`, { details: { pack } });
  }

  #begin(fetch: RunningFetch): void {
    this.#fetches.all.add(fetch);
    this.#reportNeeds(fetch);
    if (fetch.priority === 'normal') for (const pack of fetch.packs.keys()) this.#reporter.repeatNeeds(pack);
    this.#cancelTick ??= this.#deps.clock.after(REPORT_MS, () => this.#tick());
  }

  #reportNeeds(fetch: RunningFetch): void {
    for (const pack of fetch.packs.keys()) this.#reporter.changed(pack);
  }

  #review(changed: ReadonlySet<PackId>): void {
    if (this.#closed) return;
    for (const pack of changed) {
      this.#fetches.cacheChanged(pack, this.#deps.cache.present(pack));
      this.#fetches.forgetUnneeded(pack);
    }
    this.#receiving.review();
  }

  #handle({ cancelled, assigned, unavailable, isSpreading }: SegmentNotice): void {
    for (const id of cancelled) this.#receiving.cancel(id);
    for (const assignment of assigned) {
      if (this.#fetches.isUnavailable(assignment)) this.#reporter.reviewSoon();
      this.#fetches.setUnavailable(assignment, false);
      this.#receiving.assign(assignment);
    }
    for (const id of unavailable)
      for (const fetch of this.#fetches.needing(id)) {
        this.#fetches.setUnavailable(id, true);
        this.#reporter.reviewSoon();
        const isRefused = fetch.originFailure?.untilMs === Infinity;
        if (isRefused) this.#fetches.giveUp(fetch, 'Glance refused the request for the missing data');
      }
    if (isSpreading) this.#noteSpread();
  }

  #noteSpread(): void {
    const isTrusted = this.#deps.client.current()?.isTrusted === true;
    const nowMs = this.#deps.clock.now();
    for (const fetch of this.#fetches.all) {
      fetch.movedAtMs = nowMs;
      if (!isTrusted) fetch.trustsUntilMs ??= nowMs + UNTRUSTED_SPREAD_MS;
      if (isTrusted || nowMs < (fetch.trustsUntilMs ?? 0)) fetch.options.onSpread?.();
    }
  }

  #tick(): void {
    const { clock } = this.#deps;
    const isBusy = this.#fetches.all.size + this.#receiving.streams.size > 0;
    this.#cancelTick = isBusy ? clock.after(REPORT_MS, () => this.#tick()) : undefined;
    this.#receiving.tick();
    this.#reporter.reportProgress();
    const hasReceived = this.#receiving.receivedAtMs > this.#tickedAtMs;
    this.#tickedAtMs = clock.now();
    for (const fetch of this.#fetches.all) this.#check(fetch, hasReceived);
  }

  /** `hasReceived` is true if any stream has received data since the last tick. */
  #check(fetch: RunningFetch, hasReceived: boolean): void {
    const { planner, streams } = this.#receiving;
    const nowMs = this.#deps.clock.now();
    const own = streams.current().filter(({ plan }) => fetch.needs(plan.assignment));
    const lacksSource = this.#fetches.lacksSource(fetch);
    // A host runs only a few streams at a time. A fetch whose segments have sources but no stream is queued, not
    // stalled.
    const isQueued = hasReceived && !lacksSource && own.every(({ plan }) => plan.source === 'origin');
    // Origin streams may be waiting for quota, and the tracker assigns only a few of them at a time.
    const isTrusted = this.#deps.client.current()?.isTrusted === true;
    const awaitsTurn = isTrusted && fetch.hasOrigin && !fetch.hasOriginFailed && own.length === 0;
    const mayWaitForLimit = awaitsTurn || own.some(({ plan }) => plan.source === 'origin');
    if (isQueued || mayWaitForLimit || planner.isPaused(fetch)) fetch.movedAtMs = nowMs;
    if (planner.isPaused(fetch)) fetch.receivedAtMs = nowMs;
    if (isQueued || mayWaitForLimit) fetch.options.onQueued?.();
    if (lacksSource) fetch.options.onNoSource?.();
    if (nowMs - fetch.movedAtMs >= this.#giveUpMs) {
      this.#fetches.giveUp(fetch, `Gave up after ${this.#giveUpMs / 1000} s without progress`);
    } else if (fetch.originFailure && nowMs >= fetch.originFailure.untilMs) {
      fetch.originFailure = undefined;
      this.#reportNeeds(fetch);
    }
  }
}
