/** Runs the streams that the tracker assigns, and credits incoming chunks to the fetches that are missing them. */
import type { PackId, PieceWant, SegmentResult, SourceKind } from '@quarry/content';
import { createAlarm } from '@quarry/runtime';
import type { AssignedStream } from './assigned-stream.ts';
import type { FetchTable } from './fetch-table.ts';
import type { FetcherDeps } from './fetcher-port.ts';
import { createStreamOpener } from './open-stream.ts';
import { Planner } from './planner.ts';
import type { Reporter } from './reporter.ts';
import type { Assignment, SegmentId, StreamEnd, StreamProgress } from './segment-messages.ts';
import { isWholeIn } from './segment-sets.ts';
import { Streams } from './streams.ts';

/**
 * Maximum number of concurrent streams, far more than a tracker normally assigns. Stops a malicious tracker from making
 * this host open unlimited connections.
 */
const MAX_STREAMS = 64;

export class Receiving {
  readonly streams: Streams;
  readonly planner: Planner;
  /** Uncompressed bytes received since startup. */
  readonly bytesBySource: Record<SourceKind, number> = { local: 0, peer: 0, seeder: 0, origin: 0 };
  corruptStreams = 0;
  /** When any stream last received data. */
  receivedAtMs: number = -Infinity;
  readonly #deps: FetcherDeps;
  readonly #fetches: FetchTable;
  readonly #reporter: Reporter;
  readonly #alarm;

  constructor(deps: FetcherDeps, fetches: FetchTable, reporter: Reporter) {
    const { cache, clock } = deps;
    this.#deps = deps;
    this.#fetches = fetches;
    this.#reporter = reporter;
    this.#alarm = createAlarm(clock, () => reporter.reviewSoon());
    const open = createStreamOpener(deps, fetches, {
      onOriginFailure: (fetch) => fetch.packs.keys().forEach((pack) => reporter.changed(pack)),
      onUncached: (stream, piece) => {
        this.#count(stream);
        return fetches.arrivedUncached(piece, stream.provenance());
      },
    });
    this.streams = new Streams({
      cache,
      clock,
      open,
      onResult: (stream, result) => this.#noteResult(stream, result),
      onCacheError({ plan }, error) {
        for (const fetch of fetches.needing(plan.assignment)) if (!fetch.isUncached) fetches.fail(fetch, error);
      },
      onEnd: (stream, outcome) => this.#reportEnd(stream, outcome),
    });
    this.planner = new Planner(deps, fetches, this.streams);
  }

  assign(assignment: Assignment): void {
    const { pack, segment, source } = assignment;
    const plan = this.planner.planOf(assignment);
    const isFull = this.streams.size >= MAX_STREAMS && !this.streams.get(assignment);
    if (plan && !isFull) {
      this.streams.start(plan).setAwaited(plan.urgent.length > 0, this.#deps.clock.now());
      return;
    }
    this.streams.stop(assignment);
    const unneeded = this.#isWhole(assignment) ? 'whole' : 'dropped';
    this.#reporter.ended({ pack, segment, source, outcome: plan ? 'failed' : unneeded });
  }

  cancel(id: SegmentId): void {
    this.streams.stop(id);
    this.#reporter.changed(id.pack);
  }

  /** Pauses and resumes fetches, and stops streams that block higher-priority work or are no longer needed. */
  review(): void {
    const { changed, unwanted, nextAtMs } = this.planner.review();
    for (const stream of unwanted) this.#drop(stream);
    for (const fetch of changed) for (const pack of fetch.packs.keys()) this.#reporter.changed(pack);
    this.#alarm.set(nextAtMs);
  }

  /** Records that the chunks are now cached. Returns false if they were not written by a stream. */
  notePresent(pack: PackId, want: PieceWant): boolean {
    const stream = this.streams.writerOf(pack, want);
    if (!stream) return false;
    this.#count(stream);
    for (const fetch of this.#fetches.arrived(pack, want, stream.credit(want))) {
      stream.served.add(fetch);
      if (fetch.priority === 'urgent') this.#reporter.reviewSoon();
    }
    return true;
  }

  /** Call this every `REPORT_MS`. */
  tick(): void {
    for (const stream of this.streams.current()) {
      this.#count(stream);
      // Drop a stream whose chunks were written by something else, because the tracker stops monitoring it once the
      // segment is complete.
      const isOvertaken = stream.left(this.#deps.cache.present(stream.plan.assignment.pack)).length === 0;
      if (isOvertaken && stream.wasOvertaken) this.#drop(stream);
      stream.wasOvertaken = isOvertaken;
    }
  }

  progress(): StreamProgress[] {
    const { cache } = this.#deps;
    return this.streams.current().map((stream) => stream.progress(cache.present(stream.plan.assignment.pack)));
  }

  async close(): Promise<void> {
    for (const stream of this.streams.current()) this.#drop(stream);
    this.#alarm.set(undefined);
    await this.streams.close();
  }

  #drop(stream: AssignedStream): void {
    this.streams.stop(stream.plan.assignment);
    this.#reportEnd(stream, 'aborted');
  }

  /** Reports the bytes received since the last call to the fetches that need the segment. */
  #count(stream: AssignedStream): void {
    const bytes = stream.takeBytes();
    if (bytes === undefined) return;
    const nowMs = this.#deps.clock.now();
    if (bytes > 0) this.receivedAtMs = nowMs;
    for (const fetch of this.#fetches.needing(stream.plan.assignment)) {
      fetch.receivedAtMs = nowMs;
      if (bytes === 0) continue;
      fetch.movedAtMs = nowMs;
      if (stream.plan.source !== 'origin') fetch.options.onBytes?.(bytes);
    }
  }

  #noteResult(stream: AssignedStream, result: SegmentResult): void {
    const { ban, observe, clock } = this.#deps;
    const { assignment, source } = stream.plan;
    this.#count(stream);
    this.bytesBySource[source] += result.plainBytes;
    if (result.outcome === 'corrupt' && assignment.source) {
      this.corruptStreams += 1;
      ban(assignment.source, 'it sent corrupt data');
    }
    observe?.(stream.eventOf(result, clock.now()));
    // Report the chunks that an aborted stream has written. Any other stream is about to send an end report, which
    // covers its chunks.
    if (stream.abort.signal.aborted) this.#reporter.changed(assignment.pack);
  }

  #reportEnd({ plan }: AssignedStream, result: SegmentResult['outcome']): void {
    const { assignment, isInMemory } = plan;
    const { pack, segment, source } = assignment;
    const isRequested = this.planner.requestOf(assignment).chunks.length > 0;
    let outcome = outcomeOf(result, isRequested);
    if (isInMemory && outcome === 'partial') outcome = 'dropped';
    if (!isInMemory && this.#isWhole(assignment)) outcome = 'whole';
    this.#reporter.ended({ pack, segment, source, outcome });
  }

  #isWhole({ pack, segment }: SegmentId): boolean {
    const present = this.#deps.cache.present(pack);
    return present !== undefined && isWholeIn(present, segment);
  }
}

/** The outcome to report for a stream that did not complete its segment. */
function outcomeOf(result: SegmentResult['outcome'], isRequested: boolean): StreamEnd['outcome'] {
  if (result === 'aborted') return 'dropped';
  // Even after `complete`, a fetch that started in the meantime may need more of the segment. That is not the source's
  // fault.
  if (result === 'complete') return 'partial';
  if (isRequested) return result;
  return result === 'absent' ? 'partial' : 'dropped';
}
