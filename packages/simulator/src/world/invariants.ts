import { chunksPerPieceFor, limits } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import type { Storm } from '@quarry/scenario';
import { BUCKET_BURST_BYTES, BUCKET_LATE_MS } from '@quarry/swarm/scheduler';
import { expectedToFinish } from '../expected-to-finish.ts';
import type { BrokenInvariant, InvariantName } from '../simulation.ts';
import { SLICE_BYTES } from './transfers.ts';

/**
 * Checks the rules that must hold in every simulation. The world reports events, and this part finds violations. It
 * stores only the first few of each kind, because a broken rule is often broken a thousand times.
 */
export interface Invariants {
  /**
   * Bytes that left the origin, from seeders and the store, spread evenly over this time. Calls may be in any order.
   */
  originBytes(fromMs: number, untilMs: number, bytes: number): void;
  /**
   * Chunks of a piece that left the origin: sent by a seeder, or read by a node. If some of them left before, `why`
   * must return a reason ('holderGone', 'unshown', 'banned' …). Otherwise the rule is broken.
   */
  originRead(atMs: number, pack: number, piece: number, mask: number, why?: () => string | undefined): void;
  /** The host or seeder may use this rate of the origin until that time. Replaces its last lease. */
  leased(atMs: number, endpoint: number, bytesPerSecond: number, untilMs: number): void;
  /** Number of simultaneous reads of the store, and of pieces that seeders send. Omitted values stay. */
  originTakers(now: { readonly reads?: number; readonly sends?: number }): void;
  /** Number of running reads of the store in the whole cluster. Called when it grows. */
  readsNow(atMs: number, count: number): void;
  /** A chunk with a wrong hash became present on a host. */
  badChunkAccepted(atMs: number, host: number, pack: number, chunk: number): void;
  /** An unshelve has finished or failed. */
  ended(atMs: number, unshelve: number, error?: string): void;
  /** The run has ended. Call it once. */
  finish(atMs: number): InvariantReport;
  /** Number of violations so far, including those that were not stored. */
  readonly brokenCount: number;
}

export interface InvariantReport {
  /** In the order of their times. */
  readonly broken: readonly BrokenInvariant[];
  readonly brokenCount: number;
  /** Number of chunks that left the origin again, by reason. `none`: without a reason. */
  readonly regives: Readonly<Record<string, number>>;
  readonly badChunksAccepted: number;
  /** Number of unshelves that had to finish, plus the others that finished. */
  readonly expectedToFinish: number;
}

const KEPT_PER_NAME = 20;
/** For rounding errors in the sum of a million fractions. */
const ROUNDING = 1 + 1e-6;
/** In the longer period, savings hardly matter. */
const CHECKED_SPANS_MS = [1000, 10_000];

export function createInvariants(storm: Storm): Invariants {
  const demanded = expectedToFinish(storm);
  const given = storm.packs.map((pack) => new Uint8Array(pack.chunks));
  const endedWith = new Map<number, string | undefined>();
  const regives = new Map<string, number>();
  const counts = new Map<InvariantName, number>();
  const broken: BrokenInvariant[] = [];
  let brokenCount = 0;
  let badChunksAccepted = 0;

  const fail: Fail = (atMs, name, message) => {
    brokenCount += 1;
    const count = (counts.get(name) ?? 0) + 1;
    counts.set(name, count);
    if (count <= KEPT_PER_NAME) broken.push({ atMs, name, message });
  };
  const nameOf = (unshelve: number): string => {
    const { host, image, atMs } = storm.unshelves[unshelve] ?? { host: -1, image: -1, atMs: 0 };
    return `the unshelve of ${storm.images[image]?.name ?? image} at ${storm.hosts[host]?.name ?? host}, begun at ${seconds(atMs)}`;
  };

  const { checkRates, ...budget } = createBudgetCheck(storm, fail);

  return {
    ...budget,
    get brokenCount() {
      return brokenCount;
    },
    originRead(atMs, pack, piece, mask, why) {
      const chunks = given[pack];
      if (!chunks) throw new TypeError(`the storm has no pack ${pack}`);
      let again = 0;
      const first = piece * chunksPerPieceFor(chunks.length);
      for (let bit = 0; mask >> bit !== 0; bit += 1) {
        if (((mask >> bit) & 1) === 0) continue;
        if (chunks[first + bit] === 1) again += 1;
        else chunks[first + bit] = 1;
      }
      if (again === 0) return;
      const reason = why?.();
      regives.set(reason ?? 'none', (regives.get(reason ?? 'none') ?? 0) + again);
      if (reason === undefined)
        fail(
          atMs,
          'readTwice',
          `${again} chunks of pack ${pack} piece ${piece} left the origin again for no recorded reason`,
        );
    },
    badChunkAccepted(atMs, host, pack, chunk) {
      badChunksAccepted += 1;
      fail(
        atMs,
        'badChunkAccepted',
        `${storm.hosts[host]?.name ?? host} accepted a bad chunk: pack ${pack} chunk ${chunk}`,
      );
    },
    ended(atMs, unshelve, error) {
      endedWith.set(unshelve, error);
      if (error !== undefined && demanded.has(unshelve))
        fail(atMs, 'failed', `${nameOf(unshelve)}, could have finished but failed: ${error}`);
    },
    finish(atMs) {
      checkRates();
      for (const [unshelve, { host, atMs: beganMs }] of storm.unshelves.entries()) {
        if (endedWith.has(unshelve) || beganMs >= storm.limitMs) continue;
        if (demanded.has(unshelve)) fail(atMs, 'unfinished', `${nameOf(unshelve)}, could have finished and did not`);
        else if (isAwake(storm, host, beganMs)) fail(atMs, 'hung', `${nameOf(unshelve)}, neither finished nor failed`);
      }
      for (const [name, count] of counts)
        if (count > KEPT_PER_NAME) broken.push({ atMs, name, message: `${count - KEPT_PER_NAME} more like this` });
      const finished = [...endedWith].filter(([, error]) => error === undefined).map(([unshelve]) => unshelve);
      return {
        broken: broken.toSorted((a, b) => a.atMs - b.atMs),
        brokenCount,
        regives: Object.fromEntries([...regives].toSorted(([a], [b]) => (a < b ? -1 : 1))),
        badChunksAccepted,
        expectedToFinish: new Set([...demanded, ...finished]).size,
      };
    },
  };
}

type Fail = (atMs: number, name: InvariantName, message: string) => void;

/** Checks that hosts and seeders together respect the origin budget. `checkRates` is called at the end of the run. */
function createBudgetCheck(
  storm: Storm,
  fail: Fail,
): Pick<Invariants, 'originBytes' | 'leased' | 'originTakers' | 'readsNow'> & { readonly checkRates: () => void } {
  const { budgetBytesPerSecond, budgetReads } = storm.origin;
  const rate = new RateCheck();
  const leases = new Map<number, { readonly bytesPerSecond: number; readonly untilMs: number }>();
  /** Hosts and seeders that ever had a lease. */
  const holders = new Set<number>();
  let [mostReads, mostSends] = [0, 0];

  /**
   * Maximum number of bytes above the budget in any period: earlier savings, and data that was granted before and still
   * in flight.
   */
  const burstBytes = (): number =>
    holders.size * BUCKET_BURST_BYTES +
    Math.max(0, (budgetBytesPerSecond * BUCKET_LATE_MS) / 1000 - BUCKET_BURST_BYTES) +
    mostReads * largestPieceBytes(storm) +
    mostSends * SLICE_BYTES;
  const checkSpan = (spanMs: number): void => {
    if (budgetBytesPerSecond === Infinity) return;
    const fullest = rate.fullest(spanMs);
    const allowed = (budgetBytesPerSecond * spanMs) / 1000;
    if (fullest.bytes <= allowed * ROUNDING + burstBytes() + 1) return;
    fail(
      fullest.endMs,
      'budgetExceeded',
      `${formatBytes(fullest.bytes)} left the origin in ${spanMs / 1000} s, where the budget is ${formatBytes(allowed)} and ${formatBytes(burstBytes())} at most were saved up or on their way`,
    );
  };

  return {
    checkRates() {
      for (const spanMs of CHECKED_SPANS_MS) checkSpan(spanMs);
    },
    originBytes(fromMs, untilMs, bytes) {
      if (budgetBytesPerSecond < Infinity) rate.add(fromMs, untilMs, bytes);
    },
    leased(atMs, endpoint, bytesPerSecond, untilMs) {
      leases.delete(endpoint);
      if (bytesPerSecond === 0) return;
      holders.add(endpoint);
      leases.set(endpoint, { bytesPerSecond, untilMs });
      if (budgetBytesPerSecond === Infinity) return;
      let sum = 0;
      for (const lease of leases.values()) if (lease.untilMs > atMs) sum += lease.bytesPerSecond;
      if (sum > budgetBytesPerSecond * ROUNDING + 1)
        fail(
          atMs,
          'budgetExceeded',
          `all together may take ${formatBytes(sum)} a second from the origin, where the budget is ${formatBytes(budgetBytesPerSecond)}`,
        );
    },
    originTakers({ reads = 0, sends = 0 }) {
      mostReads = Math.max(mostReads, reads);
      mostSends = Math.max(mostSends, sends);
    },
    readsNow(atMs, count) {
      if (count > budgetReads)
        fail(atMs, 'tooManyReads', `${count} reads of the store at once, where the budget allows ${budgetReads}`);
    },
  };
}

function largestPieceBytes({ packs }: Storm): number {
  return (
    limits.fixedChunkBytes * Math.max(0, ...packs.map(({ chunks }) => Math.min(chunks, chunksPerPieceFor(chunks))))
  );
}

/** Whether the host lives from `sinceMs` to the end, and is not stalled for ever. Then all its unshelves must end. */
function isAwake(storm: Storm, host: number, sinceMs: number): boolean {
  const own = storm.faults.filter((fault) => 'host' in fault && fault.host === host);
  if (own.some((fault) => fault.kind === 'stall' && fault.untilMs >= storm.limitMs)) return false;
  if (own.some((fault) => fault.kind === 'kill' && fault.atMs >= sinceMs)) return false;
  const deaths = own.filter((fault) => fault.kind === 'kill' || fault.kind === 'restart');
  return deaths.toSorted((a, b) => a.atMs - b.atMs).findLast((fault) => fault.atMs <= sinceMs)?.kind !== 'kill';
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(3)} s`;
}

/** The period of a given length in which most bytes were transferred. */
export interface FullestSpan {
  readonly bytes: number;
  readonly endMs: number;
}

/** Minimum duration of a flow, so that all sums below are continuous functions. */
const SHORTEST_MS = 0.001;
const SECOND_MS = 1000;

/**
 * Finds the period of a given length with the most transferred bytes. Each flow is spread evenly over its duration. So
 * the sum of bytes until t is piecewise linear, and so is the sum in a period that ends at t. The maximum is therefore
 * at a time at which a flow begins or ends, or one period later. Takes O(n log n) for n flows.
 */
export class RateCheck {
  readonly #bends: { readonly atMs: number; readonly slope: number }[] = [];

  add(fromMs: number, untilMs: number, bytes: number): void {
    if (bytes <= 0) return;
    const endMs = Math.max(untilMs, fromMs + SHORTEST_MS);
    const slope = bytes / (endMs - fromMs);
    this.#bends.push({ atMs: fromMs, slope }, { atMs: endMs, slope: -slope });
  }

  fullest(spanMs: number = SECOND_MS): FullestSpan {
    const bends = this.#bends.toSorted((a, b) => a.atMs - b.atMs);
    const ends = [...bends.map(({ atMs }) => atMs), ...bends.map(({ atMs }) => atMs + spanMs)].toSorted(
      (a, b) => a - b,
    );
    const sentUntilEnd = runningSum(bends);
    const sentUntilStart = runningSum(bends);
    let fullest: FullestSpan = { bytes: 0, endMs: 0 };
    for (const endMs of ends) {
      const bytes = sentUntilEnd(endMs) - sentUntilStart(endMs - spanMs);
      if (bytes > fullest.bytes) fullest = { bytes, endMs };
    }
    return fullest;
  }
}

/** Number of bytes until t. Must be called with ascending times. */
function runningSum(bends: readonly { readonly atMs: number; readonly slope: number }[]): (atMs: number) => number {
  let next = 0;
  let slope = 0;
  let sumMs = 0;
  let sum = 0;
  return (atMs) => {
    for (let bend = bends[next]; bend !== undefined && bend.atMs <= atMs; bend = bends[++next]) {
      sum += slope * (bend.atMs - sumMs);
      sumMs = bend.atMs;
      slope += bend.slope;
    }
    return sum + slope * (atMs - sumMs);
  };
}
