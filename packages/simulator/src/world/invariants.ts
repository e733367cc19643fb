import { formatBytes } from '@quarry/runtime';
import { visibilities } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { expectedToFinish } from '../expected-to-finish.ts';
import type { BrokenInvariant, InvariantName } from '../simulation.ts';
import { CHUNK_BYTES } from './sim-packs.ts';
import type { Segment } from './sim-packs.ts';
import type { Topology } from './topology.ts';

/**
 * Checks the invariants that must hold in every simulation, based on events reported by the simulated components. Only
 * the first few violations of each kind are recorded, because one bug often causes thousands of them.
 */
export interface Invariants {
  /** Samples the byte counters of all links. Call this several times per second, and before changing a link's rate. */
  measure(): void;
  /**
   * Records that a chunk was read from the Glance store: through a seeder, in an assigned stream from Glance, or in a
   * direct download.
   */
  readFromOrigin(segment: Segment, chunk: number, way: 'seeder' | 'origin' | 'direct'): void;
  /** Records that a read from Glance has started (1), or has ended or paused (-1). */
  readsChanged(step: 1 | -1): void;
  /** Records that a host has accepted a corrupt chunk into its cache. */
  badChunkAccepted(host: number, segment: Segment, chunk: number): void;
  /** Records that an unshelve has finished or failed. */
  ended(unshelve: number, error?: string): void;
  /** Runs the final checks. Call this once, at the end of the run. */
  finish(): InvariantReport;
}

export interface InvariantReport {
  /** In chronological order. */
  readonly broken: readonly BrokenInvariant[];
  /** Total number of violations, including those omitted from `broken`. */
  readonly brokenCount: number;
  /** Number of chunks read from the Glance store more than once, keyed by the `way` passed to `readFromOrigin`. */
  readonly rereadChunks: Readonly<Record<string, number>>;
  readonly badChunksAccepted: number;
  /** Number of unshelves that were required to finish, plus any others that did finish. */
  readonly expectedToFinish: number;
}

type Fail = (name: InvariantName, message: string) => void;

const KEPT_PER_NAME = 20;
/** Grace period for the concurrent read limit: a reassigned slot counts twice until both hosts have been notified. */
const HANDOVER_MS = 250;
/** Maximum read amplification in a fault-free run, averaged over the segments read from the Glance store. */
const MAX_FAULT_FREE_AMPLIFICATION = 2;
/**
 * Minimum chunk count for the denominator of the read amplification. A smaller count would inflate the result, because
 * when only a few chunks are needed, every host reads them from a seeder.
 */
const MIN_AMPLIFICATION_CHUNKS = 64;

export function createInvariants(storm: Storm, topology: Topology, now: () => number): Invariants {
  const demanded = expectedToFinish(storm);
  const left = storm.packs.map((pack) => new Uint8Array(pack.chunks));
  const endedWith = new Map<number, string | undefined>();
  const rereadChunks: Record<string, number> = {};
  const counts = new Map<InvariantName, number>();
  const broken: BrokenInvariant[] = [];
  const { budgetReads } = storm.origin;
  const leftSegments = new Set<Segment>();
  let reads = 0;
  let withinSinceMs = 0;

  const fail: Fail = (name, message) => {
    const count = (counts.get(name) ?? 0) + 1;
    counts.set(name, count);
    if (count <= KEPT_PER_NAME) broken.push({ atMs: now(), name, message });
  };
  const nameOf = (unshelve: number): string => {
    const { host, image, atMs } = storm.unshelves[unshelve] ?? { host: -1, image: -1, atMs: 0 };
    return `the unshelve of ${storm.images[image]?.name} on ${storm.hosts[host]?.name}, started at ${seconds(atMs)}`;
  };
  const measure = createMeter(storm, topology, now, fail);

  return {
    measure() {
      measure();
      if (now() - withinSinceMs < HANDOVER_MS || reads <= budgetReads) return;
      withinSinceMs = now();
      fail('tooManyReads', `${reads} concurrent reads from Glance exceed the limit of ${budgetReads}`);
    },
    readFromOrigin(segment, chunk, way) {
      const { of, first } = segment;
      const chunks = left[of.index] as Uint8Array;
      if (chunks[first + chunk] === 1) rereadChunks[way] = (rereadChunks[way] ?? 0) + 1;
      else leftSegments.add(segment);
      chunks[first + chunk] = 1;
    },
    readsChanged(step) {
      if (reads <= budgetReads) withinSinceMs = now();
      reads += step;
    },
    badChunkAccepted(host, { of, first }, chunk) {
      fail(
        'badChunkAccepted',
        `${storm.hosts[host]?.name} accepted a corrupt chunk: pack ${of.index} chunk ${first + chunk}`,
      );
    },
    ended(unshelve, error) {
      endedWith.set(unshelve, error);
      if (error !== undefined && demanded.has(unshelve))
        fail('failed', `${nameOf(unshelve)}, was expected to finish but failed: ${error}`);
    },
    finish() {
      measure();
      const chunks = [...leftSegments].reduce((sum, { count }) => sum + count, 0);
      const amplification = topology.origin.flowBytes / (Math.max(MIN_AMPLIFICATION_CHUNKS, chunks) * CHUNK_BYTES);
      // A host that streams an unread image receives all of it, including the chunks of its base image.
      const isShared = visibilities(storm).every(
        (visibility, image) => !storm.images[image]?.isUnread || (visibility === 'public' && storm.origin.seeders > 0),
      );
      if (storm.faults.length === 0 && isShared && amplification > MAX_FAULT_FREE_AMPLIFICATION)
        fail(
          'amplificationExceeded',
          `read amplification at the Glance store was ${amplification.toFixed(2)}x in a run without faults`,
        );
      // If there are fewer read slots than members, an unshelve may be queued rather than hung: on the minority side of
      // a partition, a read waits five minutes for each read ahead of it.
      const hasFewSlots = storm.origin.isReadable && budgetReads < storm.hosts.length + storm.origin.seeders;
      const mayWaitForSlot = hasFewSlots && hasLastingOutage(storm);
      for (const [unshelve, { host, atMs }] of storm.unshelves.entries()) {
        if (endedWith.has(unshelve) || atMs >= storm.limitMs) continue;
        if (demanded.has(unshelve)) fail('unfinished', `${nameOf(unshelve)}, was expected to finish but did not`);
        else if (staysRunning(storm, host, atMs) && !mayWaitForSlot)
          fail('hung', `${nameOf(unshelve)}, neither finished nor failed`);
      }
      for (const [name, count] of counts)
        if (count > KEPT_PER_NAME)
          broken.push({ atMs: now(), name, message: `${count - KEPT_PER_NAME} more violations of this kind` });
      const finished = [...endedWith].filter(([, error]) => error === undefined).map(([unshelve]) => unshelve);
      return {
        broken,
        brokenCount: [...counts.values()].reduce((sum, count) => sum + count, 0),
        rereadChunks,
        badChunksAccepted: counts.get('badChunkAccepted') ?? 0,
        expectedToFinish: new Set([...demanded, ...finished]).size,
      };
    },
  };
}

/** A link's byte counter can lag by one step of the flow network. */
const STEP_SLACK_MS = 16;
/**
 * Allowed burst above the rate limit: the tracker accumulates unused quota for 100 ms, and a grant is valid for 500 ms.
 */
const BURST_MS = 600;

/**
 * Returns a function that checks that no link has exceeded its bandwidth, and that reads from the Glance store have
 * stayed within the rate limit.
 */
function createMeter(storm: Storm, { names, origin }: Topology, now: () => number, fail: Fail): () => void {
  const limitPerMs = storm.origin.budgetBytesPerSecond / 1000;
  const meters = Array.from(names, ([link, name]) => ({ link, name, bytes: 0, rate: link.bytesPerSecond }));
  // The excess is tracked as a leaky bucket, so the check covers time windows of any length.
  let measuredAtMs = 0;
  let excessBytes = 0;
  return () => {
    const spanMs = now() - measuredAtMs;
    measuredAtMs = now();
    for (const meter of meters) {
      const { link, name } = meter;
      const bytes = link.flowBytes - meter.bytes;
      meter.bytes = link.flowBytes;
      if (bytes > (link.bytesPerSecond * spanMs + meter.rate * STEP_SLACK_MS) / 1000)
        fail('linkExceeded', `${name} carried ${formatBytes(bytes)} in ${seconds(spanMs)}`);
      if (link === origin && limitPerMs < Infinity)
        excessBytes = Math.max(0, excessBytes + bytes - limitPerMs * spanMs);
    }
    if (excessBytes <= limitPerMs * BURST_MS) return;
    fail('budgetExceeded', `reads from the Glance store exceeded the rate limit by ${formatBytes(excessBytes)}`);
    excessBytes = 0;
  };
}

/**
 * Whether the host stays alive from `sinceMs` onward and is not stalled indefinitely. If so, each of its unshelves must
 * either finish or fail.
 */
function staysRunning(storm: Storm, host: number, sinceMs: number): boolean {
  const own = storm.faults.filter((fault) => 'host' in fault && fault.host === host);
  if (own.some((fault) => fault.kind === 'stall' && fault.untilMs >= storm.limitMs)) return false;
  if (own.some((fault) => fault.kind === 'kill' && fault.atMs >= sinceMs)) return false;
  const deaths = own.filter((fault) => fault.kind === 'kill' || fault.kind === 'restart');
  return deaths.toSorted((a, b) => a.atMs - b.atMs).findLast((fault) => fault.atMs <= sinceMs)?.kind !== 'kill';
}

/** Whether any member may still be dead, stalled or partitioned at the end of the run. */
function hasLastingOutage({ faults, limitMs }: Storm): boolean {
  const count = (kind: string): number => faults.filter((fault) => fault.kind === kind).length;
  const isLasting = (fault: Storm['faults'][number]): boolean =>
    (fault.kind === 'partition' || fault.kind === 'stall') && fault.untilMs >= limitMs;
  return count('seedersLeave') > 0 || count('kill') > count('restart') || faults.some(isLasting);
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(3)} s`;
}
