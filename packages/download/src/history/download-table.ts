/** Tracks this host's running and recent downloads. */
import { createByteCounter, isSuccess, NO_BYTES, sumSources, totalOf } from '@quarry/content';
import type { BytesBySource, DownloadBytes, DownloadEnd } from '@quarry/content';
import { errorCode, messageOf, type Clock } from '@quarry/runtime';
import type { DownloadExplanation, DownloadSummary, ListedDownload, RunningSummary } from '@quarry/summaries';
import type { StreamEvent } from '@quarry/tracker';
import type { Downloads, DownloadVia } from './download-port.ts';
import { isDelivery, MAX_ENTRIES, type HistoryEntry, type SlowUnshelve, type UnshelveIds } from './history-entry.ts';
import { createLimitLog, type LimitLog } from './limit-log.ts';
import { createRateMeter, type RateMeter } from './rate-meter.ts';
import {
  explainDownload,
  runningCause,
  summarizeDownload,
  type DownloadPlace,
  type MainCause,
} from './explain-download.ts';
import { createEntryMaker, type HostFacts } from './make-entry.ts';
import { createSeederWaits, type SeederWait } from './seeder-waits.ts';

export interface DownloadTable extends Downloads {
  /** Must be called for every stream that finishes on this host. */
  readonly observe: (stream: StreamEvent) => void;
  /**
   * Shows the image's download as waiting for a seeder for as long as `work` lasts, and attributes that time to the
   * seeder. An unshelve can wait before its download has started. It is then listed as running, but the wait alone
   * leaves no entry.
   */
  awaitSeeder<T>(image: { readonly ref: string; readonly imageBytes: number }, work: () => Promise<T>): Promise<T>;
  /** Returns the running downloads, oldest first, followed by the unshelves that are only waiting for a seeder. */
  running(): readonly RunningSummary[];
  /** Returns the finished downloads, newest first. */
  recent(): readonly ListedDownload[];
  /** Returns the entries underlying `recent`, oldest first. */
  history(): readonly HistoryEntry[];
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
  /** Adds a listener that is called when a download, or a wait for a seeder, starts. The listener must not throw. */
  onBegun(listener: () => void): void;
  /** Whether `running` would list anything. */
  isBusy(): boolean;
  /** Receives the limits that delay this host's downloads. */
  readonly limits: LimitLog;
  /** Sets the source of what is known about a download's unshelve. */
  explainUnshelves(explainer: UnshelveExplainer): void;
}

/** The methods are called for each finished download, and must not throw or reject. */
export interface UnshelveExplainer {
  /**
   * Returns the request that led to the download, if it may be an unshelve. `beganMs` is the `Clock.now` timestamp of
   * its first metadata request. The entry includes any wait for a seeder since then, for the image or its base image.
   * `ids` is undefined if the request is known not to be an unshelve.
   */
  requestOf(
    download: Pick<HistoryEntry, 'image' | 'via'>,
  ):
    | { readonly beganMs: number; readonly baseImage: string | undefined; readonly ids?: UnshelveIds | undefined }
    | undefined;
  /**
   * Returns why the unshelve was slow, if it was. If the result is a promise, the entry is listed at once, but receives
   * its cause and reaches the listeners only later.
   */
  explain(entry: HistoryEntry): SlowUnshelve | undefined | Promise<SlowUnshelve | undefined>;
}

type EndListener = (entry: HistoryEntry, more: { summary: DownloadSummary; traceparent?: string | undefined }) => void;

interface DownloadTableDeps extends HostFacts {
  readonly clock: Clock;
  readonly place?: DownloadPlace;
}

interface Running extends Pick<HistoryEntry, 'fetch' | 'image' | 'via' | 'beganAtMs'> {
  readonly bytes: () => DownloadBytes;
  readonly rateMeter: RateMeter;
}

const ID_RADIX = 36;
/** Number of ID digits that distinguish downloads started in the same millisecond. */
const COUNT_DIGITS = 2;

/** `saved` contains the entries from a previous run of the daemon, oldest first. */
export function createDownloadTable(deps: DownloadTableDeps, saved: readonly HistoryEntry[] = []): DownloadTable {
  const { clock, place = { node: '', zone: '' } } = deps;
  const limits = createLimitLog(clock);
  const maker = createEntryMaker(clock, deps, limits);
  const running = new Set<Running>();
  const seederWaits = createSeederWaits(clock);
  const endedBytes = new Map<DownloadVia, BytesBySource>();
  const listeners: EndListener[] = [];
  const beginListeners: (() => void)[] = [];
  let history = saved;
  let begunCount = 0;
  let unshelves: UnshelveExplainer | undefined;

  const measure = (
    { fetch, image, via, bytes }: Running,
    end: DownloadEnd & { durationMs: number },
    request: ReturnType<UnshelveExplainer['requestOf']>,
  ) => {
    const beganMs = clock.now() - end.durationMs;
    const isRequested = (other: string): boolean => other === image || other === request?.baseImage;
    const isAwaited = (other: string): boolean =>
      via === 'unshelve' ? isRequested(other) : other === image && isDelivery({ via });
    const before = seederWaits.within({ fromMs: request?.beganMs ?? beganMs, toMs: beganMs }, isRequested);
    const during = seederWaits.within({ fromMs: beganMs, toMs: clock.now() }, isAwaited);
    const { bytesBySource } = bytes();
    const transfer = maker.entryOf({ ...end, fetch, image, via, bytesBySource }, during);
    // The other downloads fetch a raw image, which can be larger than the compressed file that gives them their size.
    const sources = via === 'gateway' || via === 'file' ? withoutExcess(bytes()) : {};
    return { ...maker.withSeederWaits(transfer, before), ...sources };
  };
  const addEntry = (download: Running, end: DownloadEnd & { durationMs: number }) => {
    const request = unshelves?.requestOf(download);
    const measured = measure(download, end, request);
    maker.noteEnd();
    addBytes(endedBytes, measured.via, sumSources([measured.bytesBySource, measured.unusedBytes ?? NO_BYTES]));
    history = [...history, measured].slice(-MAX_ENTRIES);
    const complete = (slowUnshelve: SlowUnshelve | undefined): DownloadSummary => {
      const isUnshelve = slowUnshelve !== undefined || measured.via === 'unshelve' || !isSuccess(measured);
      const unshelve = isUnshelve ? request?.ids : undefined;
      const completed = { ...measured, ...(slowUnshelve && { slowUnshelve }), ...(unshelve && { unshelve }) };
      history = history.map((each) => (each === measured ? completed : each));
      const summary = summarizeDownload(completed, place);
      for (const listener of listeners) listener(completed, { summary, traceparent: end.traceparent });
      return summary;
    };
    const explained = unshelves?.explain(measured);
    if (!(explained instanceof Promise)) return complete(explained);
    void explained.then(complete);
    return summarizeDownload(measured, place);
  };
  const identify = (beganMs: number): Pick<Running, 'fetch' | 'beganAtMs'> => {
    const beganAtMs = clock.wallMs() - (clock.now() - beganMs);
    begunCount += 1;
    for (const listener of beginListeners) listener();
    return { fetch: idOf(beganAtMs, begunCount), beganAtMs };
  };
  const watch: Downloads['watch'] = ({ image, via, beganMs = clock.now() }, bytes) => {
    const download = { ...identify(beganMs), image, via, bytes, rateMeter: createRateMeter(clock) };
    running.add(download);
    let summary: DownloadSummary | undefined;
    return (end) => {
      running.delete(download);
      summary ??= addEntry(download, { ...end, durationMs: end.durationMs ?? clock.now() - beganMs });
      return summary;
    };
  };
  return {
    ...downloadsOf(watch),
    observe: maker.observe,
    awaitSeeder: ({ ref, imageBytes }, work) =>
      seederWaits.run({ ...identify(clock.now()), image: ref, imageBytes }, work),
    running: () => summarizeRunning([...running], seederWaits.current(), place),
    recent: () => history.map((one) => summarizeDownload(one, place)).toReversed(),
    history: () => history,
    explain(what) {
      const ofImage = history.filter(({ image }) => image === what);
      // Replication of a snapshot can finish after its unshelve, and must not hide the entry that explains the slow
      // unshelve.
      const awaited = ofImage.findLast(({ via }) => via === 'gateway' || via === 'unshelve');
      // Likewise, it must not hide the entry that explains how the snapshot was deduplicated.
      const shelve = ofImage.findLast(({ via }) => via === 'shelve');
      const latest = awaited ? ofImage.at(-1) : (shelve ?? ofImage.at(-1));
      const found =
        history.find(({ fetch }) => fetch === what.toLowerCase()) ?? (awaited?.slowUnshelve ? awaited : latest);
      return found && explainDownload(found, place);
    },
    bytesByVia() {
      const all = new Map(endedBytes);
      for (const { via, bytes } of running) addBytes(all, via, { ...bytes().bytesBySource, local: 0 });
      return all;
    },
    causeSince(beganMs, bytesBySource) {
      const anyDownload = { fetch: '', image: '', via: 'gateway', result: 'ok' } as const;
      const waits = seederWaits.within({ fromMs: beganMs, toMs: clock.now() }, () => true);
      return runningCause(maker.entryOf({ ...anyDownload, durationMs: clock.now() - beganMs, bytesBySource }, waits));
    },
    onEnded: (listener) => void listeners.push(listener),
    onBegun: (listener) => void beginListeners.push(listener),
    isBusy: () => running.size > 0 || seederWaits.current().size > 0,
    limits,
    explainUnshelves: (explainer) => void (unshelves = explainer),
  };
}

function summarizeRunning(
  running: readonly Running[],
  waits: ReadonlyMap<string, SeederWait>,
  place: DownloadPlace,
): readonly RunningSummary[] {
  const started = running.map(({ bytes, rateMeter, ...download }) => ({
    ...download,
    ...place,
    ...rateMeter.measure(bytes()),
    isAwaitingSeeder: isDelivery(download) && waits.has(download.image),
  }));
  const listed = new Set(started.filter(({ isAwaitingSeeder }) => isAwaitingSeeder).map(({ image }) => image));
  const progress = { bytesBySource: NO_BYTES, doneBytes: 0, bytesPerSecond: 0, etaMs: null, isAwaitingSeeder: true };
  const unstarted = [...waits.values()]
    .filter(({ image }) => !listed.has(image))
    .map(({ fetch, image, beganAtMs, imageBytes }) => ({ fetch, image, beganAtMs, totalBytes: imageBytes }));
  return [...started, ...unstarted.map((wait) => ({ ...wait, via: 'unshelve', ...place, ...progress }))];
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

/**
 * Makes the sources add up to the download's size. A download that races Glance against slow hosts receives some data
 * from both, and what the hosts sent then counts as unused.
 */
function withoutExcess({
  bytesBySource,
  excessBytes,
}: DownloadBytes): Pick<HistoryEntry, 'bytesBySource' | 'unusedBytes'> {
  if (!excessBytes) return { bytesBySource };
  const used = { ...bytesBySource };
  const unusedBytes = { ...NO_BYTES };
  for (const source of ['peer', 'seeder', 'origin'] as const) {
    unusedBytes[source] = Math.min(used[source], excessBytes - totalOf(unusedBytes));
    used[source] -= unusedBytes[source];
  }
  return { bytesBySource: used, unusedBytes };
}

function addBytes(sums: Map<DownloadVia, BytesBySource>, via: DownloadVia, bytes: BytesBySource): void {
  sums.set(via, sumSources([sums.get(via) ?? NO_BYTES, bytes]));
}

function idOf(beganAtMs: number, count: number): string {
  const digits = count.toString(ID_RADIX).padStart(COUNT_DIGITS, '0').slice(-COUNT_DIGITS);
  return `${Math.floor(beganAtMs).toString(ID_RADIX)}${digits}`;
}
