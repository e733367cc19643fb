import { MAX_ITEMS, REPORT_MS, segmentChannel, WHOLE_SHARE } from '@quarry/tracker/decisions';
import type { Assignment, PackNeed, SegmentNotice, SegmentUpdate, StreamEnd } from '@quarry/tracker/decisions';
import { AssignedStream } from './assigned-stream.ts';
import { CHUNK_BYTES, packsOf } from './sim-packs.ts';
import type { Segment, SegmentChunks, SimPack } from './sim-packs.ts';
import type { StreamOutcome } from './sim-stream.ts';
import type { Fetch, Fetcher, Host } from './world.ts';

/**
 * After an origin read fails, the host tells the tracker that it cannot read from the origin until this much time has
 * passed.
 */
const ORIGIN_RETRY_MS = 2000;

/**
 * The host side of the tracker's segment service, as specified in `segment-messages.ts`. Its state is lost when the
 * process dies.
 */
export class SimFetcher implements Fetcher {
  readonly #host: Host;
  readonly #fetches = new Set<Fetch>();
  readonly #running = new Map<Segment, AssignedStream>();
  /** Changes whenever `#fetches` does. */
  #fetchesVersion = 0;
  #isReportDue = false;
  #hasOriginFailed = false;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Starts fetching the chunks. `onDone` is always called asynchronously. */
  fetch(wants: SegmentChunks, onDone: () => void): Fetch {
    const host = this.#host;
    const open = [...wants].flatMap(([segment, set]) => (host.cache.missingOf(segment, set) > 0 ? [segment] : []));
    const fetch = { wants, open: new Set(open), receivedBytes: 0, spreadAtMs: -Infinity, onDone };
    this.#fetches.add(fetch);
    this.#fetchesVersion += 1;
    if (open.length === 0) host.after(0, () => this.#settle([]));
    else this.#send({ needs: this.#needsOf(packsOf(open)) });
    return fetch;
  }

  abort(fetch: Fetch): void {
    if (!this.#fetches.delete(fetch)) return;
    this.#fetchesVersion += 1;
    for (const segment of this.#running.keys()) if (!this.#isNeeded(segment)) this.#end(segment, 'dropped');
    this.#send({ needs: this.#needsOf(packsOf(fetch.wants.keys())) });
  }

  /** Reports chunks that the host obtained other than through a stream, such as from a shelve. */
  cached(segments: readonly Segment[]): void {
    const packs = packsOf(segments);
    this.#send({ holdings: packs.map((pack) => this.#host.cache.holding(pack)) });
    this.#settle(segments);
    this.#send({ needs: this.#needsOf(packs) });
  }

  /** Whether the chunk is on its way to this host, so that a peer's request can wait for it. */
  expects(segment: Segment, chunk: number): boolean {
    return this.#running.get(segment)?.relays(chunk) === true;
  }

  /** Sends the host's full state to a newly connected tracker. */
  onConnect(): void {
    const { cache, world, claimsEverything } = this.#host;
    const holdings = claimsEverything
      ? world.packs.all.map(({ id, segments }) => ({ pack: id, whole: [...segments.keys()], partial: [] }))
      : Array.from(cache.descriptors, (pack) => cache.holding(pack));
    const cached = holdings.filter(({ whole, partial }) => whole.length + partial.length > 0);
    for (let at = 0; at < cached.length; at += MAX_ITEMS) this.#send({ holdings: cached.slice(at, at + MAX_ITEMS) });
    this.#sendAllNeeds();
  }

  onNotice({ cancelled, assigned, isSpreading }: SegmentNotice): void {
    const { packs, queue } = this.#host.world;
    for (const id of cancelled) {
      const segment = packs.find(id);
      if (segment && this.#running.has(segment)) this.#end(segment, undefined);
    }
    for (const assignment of assigned) {
      const segment = packs.find(assignment);
      if (segment) this.#start(segment, assignment);
    }
    if (isSpreading) for (const fetch of this.#fetches) fetch.spreadAtMs = queue.nowMs;
  }

  /** Stops all streams and fetches when the process dies. */
  close(): void {
    for (const segment of this.#running.keys()) this.#stop(segment, 'killed');
    this.#fetches.clear();
    this.#fetchesVersion += 1;
  }

  /**
   * Whether any stream of the fetch is reading from the origin. Such a stream may be waiting for quota, so the fetch
   * must not time out.
   */
  readsOrigin(fetch: Fetch): boolean {
    return [...this.#running].some(([segment, { assignment }]) => !assignment.source && fetch.open.has(segment));
  }

  #sendAllNeeds(): void {
    const packs = packsOf([...this.#fetches].flatMap((fetch) => [...fetch.open]));
    if (packs.length > 0) this.#send({ needs: this.#needsOf(packs), progress: this.#progress() });
  }

  #pauseOrigin(): void {
    if (this.#hasOriginFailed) return;
    this.#hasOriginFailed = true;
    this.#sendAllNeeds();
    this.#host.after(ORIGIN_RETRY_MS, () => {
      this.#hasOriginFailed = false;
      this.#sendAllNeeds();
    });
  }

  #start(segment: Segment, assignment: Assignment): void {
    const reader = this.#host;
    if (this.#running.has(segment)) reader.world.counts.replaced += 1;
    this.#stop(segment, 'replaced');
    // From the origin, a host can read only the chunks of its own images, not necessarily the entire segment.
    const isWhole = assignment.isWhole && assignment.source !== undefined && this.#isNeeded(segment);
    const target = isWhole ? new Uint8Array(segment.count).fill(1) : this.#wanted(segment);
    const onChunk = this.#counterFor(segment);
    const onEnd = (outcome: StreamOutcome): void => this.#end(segment, outcome);
    const stream = new AssignedStream({ reader, segment, assignment, target, onChunk, onEnd });
    this.#running.set(segment, stream);
    if (stream.isEmpty) onEnd('failed');
    else this.#reportSoon();
  }

  /** Ends a stream and reports the result. `outcome` is undefined if the tracker canceled the stream. */
  #end(segment: Segment, outcome: StreamOutcome | 'dropped' | undefined): void {
    const { cache } = this.#host;
    const wasNeeded = this.#isNeeded(segment);
    const source = this.#running.get(segment)?.assignment.source;
    this.#stop(segment, outcome ?? 'cancelled');
    let result: StreamEnd['outcome'] | undefined = outcome === 'complete' ? 'partial' : outcome;
    if (cache.segmentOf(segment).missing === 0) result = 'whole';
    else if (!wasNeeded) result = 'dropped';
    else if (cache.missingOf(segment, this.#wanted(segment)) === 0) result = 'partial';
    if (result) this.#send({ ended: [{ pack: segment.pack, segment: segment.segment, source, outcome: result }] });
    if (result !== 'whole' && cache.segmentOf(segment).missing < segment.count && !this.#host.claimsEverything)
      this.#send({ holdings: [cache.holding(segment.of)] });
    this.#settle([segment]);
    // A fetch that started while the stream was running needs additional chunks of the segment.
    if (result === 'partial' && this.#isNeeded(segment)) this.#send({ needs: this.#needsOf([segment.of]) });
    if (result === 'failed' && source === undefined) this.#pauseOrigin();
  }

  #stop(segment: Segment, outcome: string): void {
    this.#running.get(segment)?.stop(outcome);
    this.#running.delete(segment);
  }

  /** Completes the fetches that now have all their chunks. */
  #settle(segments: readonly Segment[]): void {
    for (const fetch of this.#fetches) {
      for (const segment of segments) {
        const set = fetch.wants.get(segment);
        if (set && this.#host.cache.missingOf(segment, set) === 0) fetch.open.delete(segment);
      }
      if (fetch.open.size > 0) continue;
      this.#fetches.delete(fetch);
      this.#fetchesVersion += 1;
      fetch.onDone();
    }
  }

  /** Returns a function that credits a chunk to the fetches that want it, without looking them up for every chunk. */
  #counterFor(segment: Segment): (chunk: number) => void {
    let version = -1;
    let wanting: { readonly fetch: Fetch; readonly set: Uint8Array | undefined }[] = [];
    return (chunk) => {
      if (version !== this.#fetchesVersion)
        wanting = Array.from(this.#fetches, (fetch) => ({ fetch, set: fetch.wants.get(segment) }));
      version = this.#fetchesVersion;
      for (const { fetch, set } of wanting) if (set?.[chunk] === 1) fetch.receivedBytes += CHUNK_BYTES;
    };
  }

  #isNeeded(segment: Segment): boolean {
    for (const fetch of this.#fetches) if (fetch.open.has(segment)) return true;
    return false;
  }

  #wanted(segment: Segment): Uint8Array {
    const sets = [...this.#fetches].flatMap((fetch) => (fetch.open.has(segment) && fetch.wants.get(segment)) || []);
    if (sets.length === 1) return sets[0]!;
    return Uint8Array.from({ length: segment.count }, (_, chunk) => Number(sets.some((set) => set[chunk] === 1)));
  }

  #needsOf(packs: readonly SimPack[]): PackNeed[] {
    const { cache, world, claimsEverything } = this.#host;
    const open = claimsEverything ? [] : [...new Set([...this.#fetches].flatMap((fetch) => [...fetch.open]))];
    return packs.map((pack) => {
      const segments = open.filter((segment) => segment.of === pack);
      const shares = segments.map((segment) => {
        const left = cache.segmentOf(segment).missing - cache.missingOf(segment, this.#wanted(segment));
        return Math.max(1, Math.floor(WHOLE_SHARE * (1 - left / segment.count)));
      });
      return {
        pack: pack.id,
        segmentBytes: (pack.segments[0]?.count ?? 0) * CHUNK_BYTES,
        segments: segments.map(({ segment }) => segment),
        shares,
        hasOrigin: world.storm.origin.isReadable && !this.#hasOriginFailed,
        urgent: [],
      };
    });
  }

  #progress(): SegmentUpdate['progress'] {
    return Array.from(this.#running.values(), (stream) => stream.progress());
  }

  #reportSoon(): void {
    if (this.#isReportDue) return;
    this.#isReportDue = true;
    this.#host.after(REPORT_MS, () => {
      this.#isReportDue = false;
      if (this.#running.size === 0) return;
      this.#send({ progress: this.#progress() });
      this.#reportSoon();
    });
  }

  #send(lists: Partial<SegmentUpdate>): void {
    const update = { ended: [], holdings: [], needs: [], progress: [], ...lists };
    const bytes = segmentChannel.update.encode(update).length;
    this.#host.client.send(bytes, (session) => session.tracker.updateSegments(session, update));
  }
}
