/** `Swarm.fetch`: tells the tracker what this host needs, and does what the tracker assigns. */
import {
  addAll,
  chunksPerPieceFor,
  chunksPerSegment,
  createChunkSet,
  intersect,
  isEmpty,
  minus,
} from '@quarry/content';
import type { FetchReport, PackId, PackStore, PackWant, PeerId, SegmentResult, SegmentStream } from '@quarry/content';
import type { FetchProgress, SourceKind, Transfer } from '@quarry/content';
import type { Network } from '@quarry/network';
import { SwarmError } from '@quarry/network/messages';
import { isCodedError } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { TrackerClient } from '../service.ts';
import type { Fetcher, FetcherFigures, StreamEvent } from './fetcher-port.ts';
import { receiveFromOrigin } from './origin-stream.ts';
import type { OriginPart } from './origin-stream.ts';
import { createReporter } from './reporter.ts';
import { RunningFetch } from './running-fetch.ts';
import type { FetchOptions, WantedPack } from './running-fetch.ts';
import { REPORT_MS, segmentChannel, UNTRUSTED_SPREAD_MS } from './segment-messages.ts';
import type { Assignment, PackNeed, SegmentId, SegmentNotice } from './segment-messages.ts';
import { createSegmentQueries } from './segment-queries.ts';
import { chunksOfSegment, needOf } from './segment-sets.ts';
import { Streams } from './streams.ts';
import type { Lack } from './streams.ts';

/** An origin that has failed in a way that may pass is used again after this time. */
const ORIGIN_RETRY_MS = 2000;

export interface FetcherDeps {
  readonly client: TrackerClient;
  readonly network: Pick<Network, 'call'>;
  readonly transfer: Pick<Transfer, 'receive'>;
  readonly store: PackStore;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Called for a source that has sent wrong data on purpose. */
  readonly ban: (peer: PeerId, reason: string) => void;
  /** Called when a stream has ended. Must be fast, and must not throw. */
  readonly observe?: ((event: StreamEvent) => void) | undefined;
}

/** `giveUpMs`: a fetch fails if nothing of it moves for this time, here or on other hosts. */
export function createFetcher(deps: FetcherDeps, options: { readonly giveUpMs: number }): Fetcher {
  const fetcher = new SegmentFetcher(deps, options.giveUpMs);
  return {
    ...createSegmentQueries(deps),
    fetch: (wants, fetchOptions = {}) => fetcher.fetch(wants, fetchOptions),
    fetches: () =>
      [...fetcher.fetches].map((fetch) => ({
        id: fetch.id,
        label: fetch.options.label,
        beganAtMs: fetch.beganAtMs,
        packs: fetch.packs.size,
        ...fetcher.progressOf(fetch),
      })),
    runningStreams: () => fetcher.runningStreams(),
    figures: () => fetcher.figures(),
    close: () => fetcher.close(),
  };
}

class SegmentFetcher {
  readonly fetches = new Set<RunningFetch>();
  readonly #deps: FetcherDeps;
  readonly #giveUpMs: number;
  readonly #streams: Streams;
  readonly #reporter;
  readonly #stop: readonly (() => void)[];
  readonly #unavailable = new Map<PackId, Set<number>>();
  /** Packs that something other than a stream has changed. */
  readonly #changed = new Set<PackId>();
  readonly #beganAtMs = new WeakMap<Assignment, number>();
  readonly #receivedBySource = { local: 0, peer: 0, seeder: 0, origin: 0 };
  #corruptStreams = 0;
  #lastId = 0;
  /** Whether any stream has received data since the last tick. */
  #hasReceived = false;
  #cancelTick: (() => void) | undefined;
  #closed: SwarmError | undefined;

  constructor(deps: FetcherDeps, giveUpMs: number) {
    const { client, store } = deps;
    this.#deps = deps;
    this.#giveUpMs = giveUpMs;
    this.#streams = new Streams({
      store,
      lackOf: (pack) => this.#lackOf(pack),
      open: (assignment, lack, abortOptions) => this.#open(assignment, lack, abortOptions),
      onBytes: (id, bytes) => {
        this.#hasReceived = true;
        this.#moved(this.#needing(id), (fetch) => fetch.options.onBytes?.(bytes));
      },
      onResult: (assignment, result) => this.#noteResult(assignment, result),
      onStoreError: (id, error) => this.#needing(id).forEach((fetch) => this.#end(fetch).reject(error)),
      onEnd: (end) => {
        this.#reporter.ended(end);
        this.#arrived(end, 'local', 0); // something else may have written chunks meanwhile
        if (end.outcome === 'partial' && this.#needing(end).length > 0) this.#reporter.needChanged(end.pack);
      },
    });
    const send = client.open(segmentChannel, {
      onConnect: () => {
        this.#reporter.reportAll();
        for (const fetch of this.fetches) this.#reportNeeds(fetch);
      },
      onNotice: (notice) => this.#handle(notice),
    });
    const progress = () => this.#streams.progress();
    this.#reporter = createReporter({ store, send, progress, needOf: (pack) => this.#needOf(pack) });
    this.#stop = [
      store.onPresent((pack, piece) => this.#isStreamed(pack, piece) || this.#storeChanged(pack)),
      store.onAbsent((pack) => this.#storeChanged(pack)),
    ];
  }

  async fetch(wants: readonly PackWant[], options: FetchOptions): Promise<FetchReport> {
    const { store, clock } = this.#deps;
    const { signal } = options;
    const reference = store.reference(wants.map(({ pack }) => pack));
    let onAbort = (): void => {};
    try {
      const descriptors = await Promise.all(wants.map(({ pack }) => store.findPack(pack, { signal })));
      if (this.#closed) throw this.#closed;
      signal?.throwIfAborted();
      const packs = wants.map(({ pack, chunks }, at): WantedPack => {
        const [descriptor, present] = [descriptors[at], store.present(pack)];
        if (descriptor && present) return { descriptor, chunks, present };
        throw new SwarmError('SWARM_NO_SOURCE', `pack ${pack} is not in the store of this host`, { details: { pack } });
      });
      const fetch = new RunningFetch((this.#lastId += 1), packs, options, clock.now());
      if (!fetch.isComplete) {
        onAbort = () => this.#end(fetch).reject(signal?.reason);
        signal?.addEventListener('abort', onAbort);
        this.fetches.add(fetch);
        this.#reportNeeds(fetch);
        this.#cancelTick ??= clock.after(REPORT_MS, () => this.#tick());
        await fetch.result.promise;
      }
      const durationMs = clock.now() - fetch.beganAtMs;
      return { ...fetch.progress(), badChunks: fetch.corruptStreams, durationMs };
    } finally {
      signal?.removeEventListener('abort', onAbort);
      reference.release();
    }
  }

  /** Includes unfinished segments, which can take a minute on a slow link. */
  progressOf(fetch: RunningFetch): FetchProgress {
    const progress = fetch.progress();
    const bytesBySource = { ...progress.bytesBySource };
    let { fetchedBytes } = progress;
    for (const { pack, segment, source, bytes } of this.#streams.unfinished()) {
      const added = fetch.needs(pack, segment) ? Math.min(bytes, progress.wantedBytes - fetchedBytes) : 0;
      bytesBySource[source && this.#deps.client.isTrustedSeeder(source) ? 'seeder' : 'peer'] += added;
      fetchedBytes += added;
    }
    return { ...progress, fetchedBytes, bytesBySource };
  }

  runningStreams(): StreamEvent[] {
    return this.#streams.soFar().map(([assignment, result]) => this.#eventOf(assignment, result));
  }

  figures(): FetcherFigures {
    const packs = new Set([...this.fetches].flatMap((fetch) => [...fetch.packs.keys()]));
    const waiting = [...packs]
      .flatMap((pack) => this.#needOf(pack).segments.map((segment) => ({ pack, segment })))
      .filter((id) => !this.#streams.has(id));
    return {
      fetches: this.fetches.size,
      streams: this.#streams.size,
      waitingSegments: waiting.length,
      unavailableSegments: waiting.filter(({ pack, segment }) => this.#unavailable.get(pack)?.has(segment)).length,
      receivedBySource: { ...this.#receivedBySource },
      corruptStreams: this.#corruptStreams,
    };
  }

  async close(): Promise<void> {
    this.#closed = new SwarmError('SWARM_CLOSED', 'Quarry is stopping on this host');
    for (const fetch of this.fetches) this.#end(fetch).reject(this.#closed);
    for (const stop of this.#stop) stop();
    this.#cancelTick?.();
    await this.#streams.dropUnneeded();
  }

  /** Removes a fetch. The caller settles the result. */
  #end(fetch: RunningFetch): RunningFetch['result'] {
    if (!this.fetches.delete(fetch)) return fetch.result;
    for (const pack of fetch.packs.keys()) this.#unavailable.delete(pack);
    if (fetch.isComplete) return fetch.result;
    this.#reportNeeds(fetch);
    void this.#streams.dropUnneeded();
    return fetch.result;
  }

  #giveUp(fetch: RunningFetch, why: string): void {
    this.#end(fetch).reject(fetch.noSourceError(why));
  }

  #reportNeeds(fetch: RunningFetch): void {
    for (const pack of fetch.packs.keys()) this.#reporter.needChanged(pack);
  }

  #needing({ pack, segment }: SegmentId): RunningFetch[] {
    return [...this.fetches].filter((fetch) => fetch.needs(pack, segment));
  }

  #moved(fetches: Iterable<RunningFetch>, notify: (fetch: RunningFetch) => void = () => {}): void {
    for (const fetch of fetches) {
      fetch.movedAtMs = this.#deps.clock.now();
      notify(fetch);
    }
  }

  #lackOf(pack: PackId, fetches = [...this.fetches]): Lack | undefined {
    const entries = fetches.flatMap((fetch) => fetch.packs.get(pack) ?? []);
    const descriptor = entries[0]?.descriptor;
    if (!descriptor) return undefined;
    const missing = createChunkSet(descriptor.chunkCount);
    for (const entry of entries) addAll(missing, entry.missing);
    return { descriptor, missing };
  }

  #needOf(pack: PackId): PackNeed {
    const [lack, present] = [this.#lackOf(pack), this.#deps.store.present(pack)];
    if (!lack || !present) return { pack, segmentBytes: 0, segments: [], shares: [], hasOrigin: false };
    // An origin has only the chunks of its own fetch.
    const covered = this.#lackOf(
      pack,
      [...this.fetches].filter((fetch) => fetch.hasOrigin),
    );
    const hasOrigin = covered !== undefined && isEmpty(minus(lack.missing, covered.missing));
    return needOf(lack.descriptor, lack.missing, present, hasOrigin);
  }

  #handle({ cancelled, assigned, unavailable, isSpreading }: SegmentNotice): void {
    for (const id of cancelled) this.#streams.cancel(id);
    for (const assignment of assigned) {
      this.#unavailable.get(assignment.pack)?.delete(assignment.segment);
      this.#streams.assign(assignment);
    }
    for (const { pack, segment } of unavailable)
      for (const fetch of this.#needing({ pack, segment })) {
        this.#unavailable.set(pack, (this.#unavailable.get(pack) ?? new Set<number>()).add(segment));
        if (fetch.originFailure?.untilMs === Infinity) this.#giveUp(fetch, 'The origin has refused to send them');
      }
    if (!isSpreading) return;
    const [isTrusted, nowMs] = [this.#deps.client.current()?.isTrusted === true, this.#deps.clock.now()];
    this.#moved(this.fetches, (fetch) => {
      if (isTrusted || nowMs < (fetch.believesUntilMs ??= nowMs + UNTRUSTED_SPREAD_MS)) fetch.options.onSpread?.();
    });
  }

  #open(assignment: Assignment, { descriptor, missing }: Lack, abortOptions: Abortable): SegmentStream | undefined {
    const { client, transfer, store, clock } = this.#deps;
    const { segment, source } = assignment;
    this.#beganAtMs.set(assignment, clock.now());
    if (source === undefined) {
      const onWritten = (): void => this.#arrived(assignment, 'origin', 1);
      return receiveFromOrigin(
        { store, clock, onWritten },
        { descriptor, parts: this.#originParts(assignment) },
        abortOptions,
      );
    }
    const member = client.members().get(source);
    return member && transfer.receive({ source: member, descriptor, segment, chunks: missing }, abortOptions);
  }

  /** Each fetch can read only the chunks of its own image. Later ones find many of them present. */
  *#originParts({ pack, segment }: SegmentId): Generator<OriginPart> {
    for (const fetch of this.fetches) {
      const [origin, missing] = [fetch.options.origin, fetch.packs.get(pack)?.missing];
      if (!origin || !missing || !fetch.hasOrigin || !fetch.needs(pack, segment)) continue;
      const onError = (error: unknown): void => {
        const mayPass = !isCodedError(error) || error.canRetry;
        fetch.originFailure = { error, untilMs: mayPass ? this.#deps.clock.now() + ORIGIN_RETRY_MS : Infinity };
        this.#deps.logger.warn('cannot read a segment from the origin', { image: fetch.options.label, error });
        this.#reportNeeds(fetch);
      };
      yield { origin, chunks: intersect(missing, chunksOfSegment(missing.chunkCount, segment)), onError };
    }
  }

  #eventOf(assignment: Assignment, result: SegmentResult): StreamEvent {
    const { segment, source: from } = assignment;
    const source = from === undefined ? 'origin' : this.#deps.client.isTrustedSeeder(from) ? 'seeder' : 'peer';
    const endedAtMs = this.#deps.clock.now();
    return { ...result, segment, source, from, beganAtMs: this.#beganAtMs.get(assignment) ?? endedAtMs, endedAtMs };
  }

  #noteResult(assignment: Assignment, result: SegmentResult): void {
    const { ban, observe } = this.#deps;
    const event = this.#eventOf(assignment, result);
    const { source, from } = event;
    this.#receivedBySource[source] += result.plainBytes;
    if (result.outcome === 'corrupt' && from) {
      this.#corruptStreams += 1;
      for (const fetch of this.#needing(assignment)) fetch.corruptStreams += 1;
      ban(from, 'it has sent wrong data');
    }
    observe?.(event);
    this.#arrived(assignment, source, result.wireBytes / Math.max(1, result.plainBytes));
    this.#reporter.holdingChanged(assignment.pack);
  }

  /** Credits the chunks of a segment that are present now to a source, and ends the fetches that are complete. */
  #arrived({ pack, segment }: SegmentId, source: SourceKind, wireShare: number): void {
    const present = this.#deps.store.present(pack);
    if (!present) return;
    const chunks = intersect(present, chunksOfSegment(present.chunkCount, segment));
    for (const fetch of this.fetches) {
      if (!fetch.arrived(pack, chunks, source, wireShare)) continue;
      this.#moved([fetch]);
      if (fetch.isComplete) this.#end(fetch).resolve();
    }
  }

  #isStreamed(pack: PackId, piece: number): boolean {
    const chunkCount = this.#streams.size > 0 && this.#deps.store.present(pack)?.chunkCount;
    if (!chunkCount) return false;
    const segment = Math.floor((piece * chunksPerPieceFor(chunkCount)) / chunksPerSegment(chunkCount));
    return this.#streams.has({ pack, segment });
  }

  /** An upload or a copy has written chunks, or the store has dropped some. */
  #storeChanged(pack: PackId): void {
    this.#reporter.holdingChanged(pack);
    if (this.#changed.size === 0) queueMicrotask(() => this.#applyChanges());
    this.#changed.add(pack);
  }

  #applyChanges(): void {
    const packs = [...this.#changed];
    this.#changed.clear();
    for (const pack of packs) {
      const [present, lack] = [this.#deps.store.present(pack), this.#lackOf(pack)];
      if (!lack) continue;
      const before = this.#needOf(pack).segments;
      for (const fetch of this.fetches) {
        if (present) fetch.lost(pack, present);
        else if (fetch.packs.has(pack)) this.#giveUp(fetch, 'The image was deleted');
      }
      for (const segment of before)
        if (!this.#streams.has({ pack, segment })) this.#arrived({ pack, segment }, 'local', 0);
      if (String(before) !== String(this.#needOf(pack).segments)) this.#reporter.needChanged(pack);
    }
  }

  /** A host has only a few streams. A fetch that has none, although its segments have sources, waits for its turn. */
  #isQueued(fetch: RunningFetch): boolean {
    const isStreamed = [...this.#streams.unfinished()].some(({ pack, segment }) => fetch.needs(pack, segment));
    return !isStreamed && !this.#lacksSource(fetch);
  }

  #lacksSource(fetch: RunningFetch): boolean {
    const isUnavailable = (pack: PackId): boolean =>
      [...(this.#unavailable.get(pack) ?? [])].some((segment) => fetch.needs(pack, segment));
    return fetch.packs.keys().some(isUnavailable);
  }

  #tick(): void {
    const { clock } = this.#deps;
    this.#cancelTick = this.fetches.size > 0 ? clock.after(REPORT_MS, () => this.#tick()) : undefined;
    this.#streams.dropOvertaken();
    this.#reporter.reportProgress();
    for (const id of this.#streams.fromOrigin()) this.#moved(this.#needing(id));
    const queued = this.#hasReceived ? [...this.fetches].filter((fetch) => this.#isQueued(fetch)) : [];
    this.#moved(queued, (fetch) => fetch.options.onQueued?.());
    this.#hasReceived = false;
    for (const fetch of this.fetches) {
      if (fetch.options.onNoSource && this.#lacksSource(fetch)) fetch.options.onNoSource();
      if (clock.now() - fetch.movedAtMs >= this.#giveUpMs) {
        this.#giveUp(fetch, `Gave up after ${this.#giveUpMs / 1000} s without progress`);
      } else if (clock.now() >= (fetch.originFailure?.untilMs ?? Infinity)) {
        fetch.originFailure = undefined;
        this.#reportNeeds(fetch);
      }
    }
  }
}
