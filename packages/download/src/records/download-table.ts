/** Tracks this host's running and recent downloads. */
import { createByteCounter, isSuccess, NO_BYTES, sumSources } from '@quarry/content';
import type { BytesBySource, DownloadBytes, DownloadEnd } from '@quarry/content';
import { errorCode, messageOf, type Clock } from '@quarry/runtime';
import type { DownloadExplanation, DownloadSummary, RunningSummary } from '@quarry/summaries';
import type { StreamEvent } from '@quarry/tracker';
import type { Downloads, DownloadVia } from './download-port.ts';
import { MAX_RECORDS, type DownloadRecord, type SlowUnshelve } from './download-record.ts';
import { createRateMeter, type RateMeter } from './rate-meter.ts';
import {
  explainDownload,
  runningCause,
  summarizeDownload,
  type DownloadPlace,
  type MainCause,
} from './explain-download.ts';
import { createRecordMaker, type HostFacts } from './make-record.ts';

export interface DownloadTable extends Downloads {
  /** Must be called for every stream that finishes on this host. */
  readonly observe: (stream: StreamEvent) => void;
  /** Returns the running downloads, oldest first. */
  running(): readonly RunningSummary[];
  /** Returns the finished downloads, newest first. */
  recent(): readonly DownloadSummary[];
  /** Returns the records underlying `recent`, oldest first. */
  records(): readonly DownloadRecord[];
  /** Explains a recent download given its ID, or the most recent download of the given image. */
  explain(idOrImage: string): DownloadExplanation | undefined;
  /**
   * Returns the byte counts of all downloads since startup. To keep them monotonic, local bytes are counted only once a
   * download has finished.
   */
  bytesByVia(): ReadonlyMap<DownloadVia, BytesBySource>;
  /**
   * Returns the main bottleneck of the period since `beganMs`, during which the given bytes arrived, or undefined if it
   * is unknown.
   */
  causeSince(beganMs: number, bytesBySource: BytesBySource): MainCause | undefined;
  /** Adds a listener that is called whenever a download finishes. The listener must not throw. */
  onEnded(listener: EndListener): void;
  /**
   * Sets the function that checks each finished download for a slow unshelve. The function must not throw or reject. If
   * it returns a promise, the record is listed at once, but receives its cause and reaches the listeners only later.
   */
  explainUnshelves(explain: ExplainUnshelve): void;
}

type ExplainUnshelve = (record: DownloadRecord) => SlowUnshelve | undefined | Promise<SlowUnshelve | undefined>;

type EndListener = (
  record: DownloadRecord,
  more: { summary: DownloadSummary; traceparent?: string | undefined },
) => void;

interface DownloadTableDeps extends HostFacts {
  readonly clock: Clock;
  readonly place?: DownloadPlace;
}

interface Running extends Pick<DownloadRecord, 'fetch' | 'image' | 'via' | 'beganAtMs'> {
  readonly bytes: () => DownloadBytes;
  readonly rateMeter: RateMeter;
  readonly seederWaitMs: number;
}

const ID_RADIX = 36;
/** Number of ID digits that distinguish downloads started in the same millisecond. */
const COUNT_DIGITS = 2;

/** `saved` contains the records from a previous run of the daemon, oldest first. */
export function createDownloadTable(deps: DownloadTableDeps, saved: readonly DownloadRecord[] = []): DownloadTable {
  const { clock, place = { node: '', zone: '' } } = deps;
  const maker = createRecordMaker(clock, deps);
  const running = new Set<Running>();
  const endedBytes = new Map<DownloadVia, BytesBySource>();
  const listeners: EndListener[] = [];
  let records = saved;
  let begunCount = 0;
  let explainUnshelve: ExplainUnshelve | undefined;

  const record = ({ fetch, image, via, bytes, seederWaitMs }: Running, end: DownloadEnd & { durationMs: number }) => {
    const transfer = maker.recordOf({ ...end, fetch, image, via, bytesBySource: bytes().bytesBySource });
    const measured = withSeederWait(transfer, seederWaitMs);
    maker.noteEnd();
    addBytes(endedBytes, via, measured.bytesBySource);
    records = [...records, measured].slice(-MAX_RECORDS);
    const complete = (slowUnshelve: SlowUnshelve | undefined): DownloadSummary => {
      const completed = slowUnshelve ? { ...measured, slowUnshelve } : measured;
      if (slowUnshelve) records = records.map((each) => (each === measured ? completed : each));
      const summary = summarizeDownload(completed, place);
      for (const listener of listeners) listener(completed, { summary, traceparent: end.traceparent });
      return summary;
    };
    const explained = explainUnshelve?.(measured);
    if (!(explained instanceof Promise)) return complete(explained);
    void explained.then(complete);
    return summarizeDownload(measured, place);
  };
  const watch: Downloads['watch'] = ({ image, via, beganMs = clock.now(), seederWaitMs = 0 }, bytes) => {
    const beganAtMs = clock.wallMs() - (clock.now() - beganMs);
    begunCount += 1;
    const fetch = idOf(beganAtMs, begunCount);
    const download = { fetch, image, via, beganAtMs, bytes, seederWaitMs, rateMeter: createRateMeter(clock) };
    running.add(download);
    let summary: DownloadSummary | undefined;
    return (end) => {
      running.delete(download);
      summary ??= record(download, { ...end, durationMs: end.durationMs ?? clock.now() - beganMs });
      return summary;
    };
  };
  return {
    ...downloadsOf(watch),
    observe: maker.observe,
    running: () =>
      Array.from(running, ({ fetch, image, via, beganAtMs, bytes, rateMeter }) => ({
        fetch,
        image,
        via,
        beganAtMs,
        ...place,
        ...rateMeter.measure(bytes()),
      })),
    recent: () => records.map((one) => summarizeDownload(one, place)).toReversed(),
    records: () => records,
    explain(what) {
      const ofImage = records.filter(({ image }) => image === what);
      // Replication of a snapshot can finish after its unshelve, and must not hide the record that explains the slow
      // unshelve.
      const awaited = ofImage.findLast(({ via }) => via === 'gateway' || via === 'unshelve');
      // Likewise, it must not hide the record that explains how the snapshot was deduplicated.
      const shelve = ofImage.findLast(({ via }) => via === 'shelve');
      const latest = awaited ? ofImage.at(-1) : (shelve ?? ofImage.at(-1));
      const found = records.find(({ fetch }) => fetch === what) ?? (awaited?.slowUnshelve ? awaited : latest);
      return found && explainDownload(found, place);
    },
    bytesByVia() {
      const all = new Map(endedBytes);
      for (const { via, bytes } of running) addBytes(all, via, { ...bytes().bytesBySource, local: 0 });
      return all;
    },
    causeSince(beganMs, bytesBySource) {
      const anyDownload = { fetch: '', image: '', via: 'gateway', result: 'ok' } as const;
      return runningCause(maker.recordOf({ ...anyDownload, durationMs: clock.now() - beganMs, bytesBySource }));
    },
    onEnded: (listener) => void listeners.push(listener),
    explainUnshelves: (explain) => void (explainUnshelve = explain),
  };
}

function downloadsOf(watch: Downloads['watch']): Downloads {
  const begin: Downloads['begin'] = (start) => {
    const { finish, ...counter } = createByteCounter(start.totalBytes);
    const endWatch = watch(start, counter.bytes);
    return {
      ...counter,
      end(end) {
        finish(isSuccess(end));
        return endWatch(end);
      },
    };
  };
  return {
    watch,
    begin,
    async run(start, work) {
      const download = begin(start);
      try {
        const result = await work(download);
        download.end({ result: 'ok' });
        return result;
      } catch (error) {
        const result = start.signal?.aborted ? 'cancelled' : 'failed';
        download.end({ result, reason: errorCode(error), message: messageOf(error) });
        throw error;
      }
    },
  };
}

/** Extends a record backward by a period in which the download only waited for a seeder. */
function withSeederWait(record: DownloadRecord, seederWaitMs: number): DownloadRecord {
  const waitMs = Math.round(seederWaitMs);
  if (waitMs === 0) return record;
  const later = record.parts.map((part) => ({ ...part, fromMs: part.fromMs + waitMs, toMs: part.toMs + waitMs }));
  return {
    ...record,
    beganAtMs: record.beganAtMs - waitMs,
    durationMs: record.durationMs + waitMs,
    waits: { ...record.waits, seeder: (record.waits.seeder ?? 0) + waitMs },
    parts: [{ fromMs: 0, toMs: waitMs, cause: 'seeder', bytes: 0 }, ...later],
  };
}

function addBytes(sums: Map<DownloadVia, BytesBySource>, via: DownloadVia, bytes: BytesBySource): void {
  sums.set(via, sumSources([sums.get(via) ?? NO_BYTES, bytes]));
}

function idOf(beganAtMs: number, count: number): string {
  const digits = count.toString(ID_RADIX).padStart(COUNT_DIGITS, '0').slice(-COUNT_DIGITS);
  return `${Math.floor(beganAtMs).toString(ID_RADIX)}${digits}`;
}
