/**
 * Records what each fetch waited for. Pieces are added up in time slices of the last minutes, and the result of a fetch
 * is computed from its slices when it ends. Nothing is kept for each piece, and no decision depends on it.
 */
import { performance } from 'node:perf_hooks';
import type { BytesBySource } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { ReceivedPiece, TransferEvent, TransferObserver } from '@quarry/swarm';
import { attributeSlice, attributeTime, causes, createTimeTape } from './attribute-time.ts';
import type { Cause, TapeSlice, TimeByCause } from './attribute-time.ts';
import type { FetchRecord, LastPiece, PeerUse } from './record-file.ts';

/**
 * `gateway`: a download by Nova; `file`: by the command line; `export`: for an export; `prefetch`: because another node
 * asked this one to store the image; `unshelve`: to prepare the disk of an instance.
 */
export type FetchVia = 'gateway' | 'file' | 'export' | 'prefetch' | 'unshelve';

/** Receives the start and the end of each download. */
export interface FetchLog {
  fetchBegan(image: string, via: FetchVia): void;
  fetchEnded(end: FetchEnd): void;
}

export interface FetchEnd {
  readonly image: string;
  readonly via: FetchVia;
  readonly durationMs: number;
  readonly isOk: boolean;
  /** Code of the error. */
  readonly reason?: string | undefined;
  /** Message of the error. */
  readonly message?: string | undefined;
  readonly bytesBySource?: BytesBySource | undefined;
  /** Time in which the client did not read. */
  readonly readerMs?: number | undefined;
  /** Header of a caller that traces its request (W3C Trace Context). */
  readonly traceparent?: string | undefined;
}

interface FetchRecorder extends FetchLog {
  readonly observe: TransferObserver;
}

/** The last minute in fine slices, and half an hour in coarse ones. Both take 170 KB together. */
const FINE = { widthMs: 50, count: 1200 };
const COARSE = { widthMs: 1000, count: 1800 };
/** Maximum number of peers with totals of their own. */
const MAX_PEERS = 512;
const MAX_RUNNING = 256;
/** Callers measure the duration a moment before they report the end. */
const START_TOLERANCE_MS = 1000;
const MAX_PARTS = 40;
const KEPT_PEERS = 6;
/** Above this utilization, the event loop delays arriving data. */
const BUSY_LOOP = 0.97;

type Totals = Omit<PeerUse, 'peer'>;

export function createFetchRecorder(
  { clock, linkBytesPerSecond }: { readonly clock: Clock; readonly linkBytesPerSecond: number | undefined },
  onRecord: (record: FetchRecord, end: FetchEnd) => void,
): FetchRecorder {
  const pieces = createPieceTotals(clock);
  /** What the peers had sent when a download began. The gateway may report a start several times, or never. */
  const starts: { readonly key: string; readonly atMs: number; readonly peers: ReadonlyMap<string, Totals> }[] = [];
  const endTimes: number[] = [];
  let made = 0;
  return {
    observe: pieces.observe,
    fetchBegan(image, via) {
      const snapshot = new Map([...pieces.peers].map(([peer, totals]) => [peer, { ...totals }]));
      starts.push({ key: `${via} ${image}`, atMs: clock.now(), peers: snapshot });
      if (starts.length > MAX_RUNNING) starts.shift();
    },
    fetchEnded(end) {
      const endedMs = clock.now();
      const beganMs = endedMs - end.durationMs;
      const key = `${end.via} ${end.image}`;
      const start = starts.find((one) => one.key === key && one.atMs >= beganMs - START_TOLERANCE_MS);
      if (start) starts.splice(starts.indexOf(start), 1);
      const beside = endTimes.filter((atMs) => atMs > beganMs).length;
      endTimes.push(endedMs);
      if (endTimes.length > MAX_RUNNING) endTimes.shift();
      made += 1;
      const beganAtMs = clock.wallMs() - end.durationMs;
      const last = pieces.last();
      const record: FetchRecord = {
        fetch: `${Math.floor(beganAtMs).toString(36)}${(made % 1296).toString(36).padStart(2, '0')}`,
        image: end.image,
        via: end.via,
        beganAtMs,
        durationMs: end.durationMs,
        isOk: end.isOk,
        error: end.isOk ? null : (end.reason ?? 'failed'),
        ...(end.message !== undefined && { message: end.message }),
        bytesBySource: end.bytesBySource ?? { local: 0, peer: 0, seeder: 0, origin: 0 },
        ...waitsOf(end, pieces.slices(beganMs, endedMs), { beganMs, linkBytesPerSecond }),
        peers: start ? usesSince(start.peers, pieces.peers) : [],
        last: last && last.presentAtMs >= beganMs ? lastOf(last, beganMs) : null,
        beside,
      };
      onRecord(record, end);
    },
  };
}

/** Adds up the pieces of all fetches, by time and by peer. */
function createPieceTotals(clock: Clock) {
  const tapes = [createTimeTape(FINE), createTimeTape(COARSE)];
  const peers = new Map<string, { -readonly [Name in keyof Totals]: Totals[Name] }>();
  let last: ReceivedPiece | undefined;
  let loop = performance.eventLoopUtilization();
  let loopAtMs = clock.now();

  const add: ReturnType<typeof createTimeTape>['add'] = (track, fromMs, toMs, amount) => {
    for (const tape of tapes) tape.add(track, fromMs, toMs, amount);
  };
  const totalsOf = (peer: string): { -readonly [Name in keyof Totals]: Totals[Name] } => {
    const name = peers.has(peer) || peers.size < MAX_PEERS ? peer : 'others';
    const totals = peers.get(name) ?? { bytes: 0, ms: 0, badPieces: 0, refusals: 0 };
    peers.set(name, totals);
    return totals;
  };
  const received = (event: ReceivedPiece): void => {
    const { askedAtMs, waitedMs, roomMs, limitMs, verifiedAtMs, presentAtMs, source, wireBytes } = event;
    const wholeAtMs = event.wholeAtMs ?? verifiedAtMs;
    const comingFromMs = Math.min(wholeAtMs, askedAtMs + waitedMs);
    const comingMs = wholeAtMs - comingFromMs;
    const heldMs = Math.min(comingMs, roomMs + limitMs);
    const track = source === 'peer' || source === 'seeder' ? source : 'origin';
    if (waitedMs > 0) add('budget', askedAtMs, comingFromMs);
    add(track, comingFromMs, wholeAtMs, comingMs - heldMs);
    if (heldMs > 0) {
      add('room', comingFromMs, wholeAtMs, (heldMs * roomMs) / (roomMs + limitMs));
      add('limit', comingFromMs, wholeAtMs, (heldMs * limitMs) / (roomMs + limitMs));
    }
    add('bytes', Math.min(wholeAtMs, event.firstByteAtMs ?? comingFromMs), wholeAtMs, wireBytes);
    add('checking', wholeAtMs, verifiedAtMs);
    add('writing', verifiedAtMs, presentAtMs);
    if (event.from !== undefined) {
      const totals = totalsOf(event.from);
      totals.bytes += wireBytes;
      totals.ms += comingMs - heldMs;
    }
    last = event;
  };
  const observe = (event: TransferEvent): void => {
    switch (event.kind) {
      case 'received':
        return received(event);
      case 'refused': {
        const { reason, source, from, askedAtMs, atMs } = event;
        if (reason === 'writeFailed') return;
        const isBad = reason === 'bad' || reason === 'damaged';
        add(isBad ? 'bad' : source === 'seeder' ? 'seeder' : source === 'peer' ? 'peer' : 'origin', askedAtMs, atMs);
        if (from === undefined) return;
        const totals = totalsOf(from);
        totals.ms += atMs - askedAtMs;
        if (isBad) totals.badPieces += 1;
        else if (reason !== 'cancelled') totals.refusals += 1;
        return;
      }
      case 'load': {
        const now = performance.eventLoopUtilization();
        const { utilization } = performance.eventLoopUtilization(now, loop);
        const sinceMs = Math.max(loopAtMs, event.atMs - 500);
        if (utilization > BUSY_LOOP) add('cpu', sinceMs, event.atMs);
        if (event.unmetPieces > 0) add('unmet', sinceMs, event.atMs);
        loop = now;
        loopAtMs = event.atMs;
        return;
      }
      default:
        return;
    }
  };

  return {
    observe,
    peers: peers as ReadonlyMap<string, Totals>,
    last: () => last,
    /** Undefined for a longer time than is remembered. */
    slices: (fromMs: number, toMs: number) =>
      tapes.map((tape) => tape.slices(fromMs, toMs)).find((found) => found !== undefined),
  };
}

/** What a fetch waited for. After more than half an hour only the total is known, because older details are deleted. */
function waitsOf(
  end: FetchEnd,
  slices: readonly TapeSlice[] | undefined,
  { beganMs, linkBytesPerSecond }: { readonly beganMs: number; readonly linkBytesPerSecond: number | undefined },
): Pick<FetchRecord, 'waits' | 'parts'> {
  if (!slices) return { waits: { idle: end.durationMs }, parts: [] };
  const isStreamed = (end.bytesBySource?.origin ?? 0) > 0 && !slices.some(hasBytes);
  const spent = attributeTime(slices, { readerMs: end.readerMs ?? 0, linkBytesPerSecond, isStreamed });
  const waits: Partial<Record<Cause, number>> = {};
  for (const cause of causes) if (spent[cause] > 0) waits[cause] = Math.round(spent[cause] * 100) / 100;
  return { waits, parts: partsOf(slices, beganMs, { linkBytesPerSecond, isStreamed }) };
}

/** The data that each peer has sent since a fetch began. */
function usesSince(before: ReadonlyMap<string, Totals>, peers: ReadonlyMap<string, Totals>): PeerUse[] {
  return [...peers]
    .map(([peer, now]) => {
      const then = before.get(peer);
      return {
        peer,
        bytes: now.bytes - (then?.bytes ?? 0),
        ms: Math.round(now.ms - (then?.ms ?? 0)),
        badPieces: now.badPieces - (then?.badPieces ?? 0),
        refusals: now.refusals - (then?.refusals ?? 0),
      };
    })
    .filter(({ ms, badPieces }) => ms > 0 || badPieces > 0)
    .sort((a, b) => b.badPieces - a.badPieces || b.ms - a.ms)
    .slice(0, KEPT_PEERS);
}

function lastOf(event: ReceivedPiece, beganMs: number): LastPiece {
  const since = (ms: number): number => Math.round(ms - beganMs);
  const wholeAtMs = event.wholeAtMs ?? event.verifiedAtMs;
  return {
    piece: event.piece,
    source: event.source,
    from: event.from ?? null,
    bytes: event.wireBytes,
    askedMs: since(event.askedAtMs),
    firstMs: since(event.firstByteAtMs ?? wholeAtMs),
    wholeMs: since(wholeAtMs),
    presentMs: since(event.presentAtMs),
  };
}

/** Returns at most `MAX_PARTS` parts, each with its main cause. */
function partsOf(
  slices: readonly TapeSlice[],
  beganMs: number,
  { linkBytesPerSecond, isStreamed }: { readonly linkBytesPerSecond: number | undefined; readonly isStreamed: boolean },
): FetchRecord['parts'] {
  const parts: { fromMs: number; toMs: number; cause: Cause; bytes: number }[] = [];
  const every = Math.max(1, Math.ceil(slices.length / MAX_PARTS));
  for (let at = 0; at < slices.length; at += every) {
    const group = slices.slice(at, at + every);
    const [first, end] = [group[0], group.at(-1)];
    if (!first || !end) continue;
    const hasBegun = slices.slice(0, at + every).some(hasBytes);
    const hasMore = slices.slice(at).some(hasBytes);
    const phase = isStreamed ? 'streamed' : !hasBegun ? 'before' : hasMore ? 'between' : 'after';
    const sums = group.map((slice) => attributeSlice(slice, { phase, linkBytesPerSecond }));
    const cause = causes.reduce((most, one) => (sumOf(sums, one) > sumOf(sums, most) ? one : most));
    const bytes = Math.round(group.reduce((sum, { on }) => sum + on.bytes, 0));
    const before = parts.at(-1);
    if (before?.cause === cause) Object.assign(before, { toMs: end.toMs - beganMs, bytes: before.bytes + bytes });
    else parts.push({ fromMs: first.fromMs - beganMs, toMs: end.toMs - beganMs, cause, bytes });
  }
  return parts.map((part) => ({ ...part, fromMs: Math.round(part.fromMs), toMs: Math.round(part.toMs) }));
}

function sumOf(of: readonly TimeByCause[], cause: Cause): number {
  return of.reduce((sum, one) => sum + one[cause], 0);
}

function hasBytes({ on }: TapeSlice): boolean {
  return on.bytes + on.writing > 0;
}
