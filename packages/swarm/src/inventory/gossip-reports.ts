import type { PackId, PackStore } from '@quarry/content';
import { repeatLessOften } from '../membership/trickle.ts';
import type { Repeater, TrickleBounds } from '../membership/trickle.ts';
import type { PieceSet } from '../protocol/piece-set.ts';
import { topics, protocolLimits } from '../protocol/protocols.ts';
import { encodeHavesMessage, wantName } from '../protocol/haves-message.ts';
import type { PackHave } from '../protocol/haves-message.ts';
import type { Scope } from '../scope.ts';

/**
 * Reports to the whole cluster which packs this node has and wants. Connected nodes get changes directly, or ask when
 * they start to fetch. So changes are only published if there are nodes that are not connected.
 */
export interface GossipReports {
  start(): void;
  /** `isWanted`: a fetch of this node needs the pack now, so it will change often. */
  changed(pack: PackId, isWanted: boolean): void;
  setWants(packs: readonly PackId[]): void;
  /** Publishes changes now. */
  reportNow(): void;
  /** A new node joined that has no reports yet. */
  newcomer(): void;
  /** Sequence number of the last report. */
  readonly sequence: number;
  nextSequence(): number;
}

/**
 * Minimum interval between announcements of what a node wants. With 50 ms, announcements take a fifth of two cores with
 * eight nodes. At 1 Gbit/s, 100 ms are as good.
 */
const MIN_ANNOUNCE_MS = 100;
/** Minimum interval per known node. So a node receives at most about 500 messages per second. */
const ANNOUNCE_MS_PER_MEMBER = 2;
/** Interval between reports of changes. */
const CHANGES_MS = 10_000;
/**
 * Interval between complete reports while nodes join or packs change. Later it grows. All nodes receive these reports,
 * so it is also longer in large clusters.
 */
const COMPLETE_MS = 30_000;
const COMPLETE_MS_PER_MEMBER = 300;
const MAX_INTERVAL_MS = 600_000;
/** Complete reports only repeat earlier ones, so their interval grows by this factor. */
const GROWTH = 4;

/** Time between two announcements of what a node wants. */
export function announceMs(members: number): number {
  return Math.max(MIN_ANNOUNCE_MS, members * ANNOUNCE_MS_PER_MEMBER);
}

export function createGossipReports(
  deps: Scope & {
    readonly store: Pick<PackStore, 'inventory'>;
    /** Number of members, including this node. */
    readonly members: () => number;
    readonly read: (pack: PackId) => PieceSet;
    readonly isClosed: (pack: PackId) => boolean;
    /** Called after each complete report, with the current limits of the interval. */
    readonly onComplete: (interval: TrickleBounds) => void;
  },
): GossipReports {
  const { network, store, clock, random, logger, isClosed } = deps;
  const messages = createReportMessages(deps, { firstSequence: Math.floor(clock.wallMs()) * 1000 });
  let complete: Repeater | undefined;
  let changes: Repeater | undefined;
  let cancelWants: (() => void) | undefined;

  const intervalFrom = (leastMs: number, msPerMember: number): TrickleBounds => {
    const minMs = Math.max(leastMs, deps.members() * msPerMember);
    return { minMs, maxMs: Math.max(minMs, MAX_INTERVAL_MS), growth: GROWTH };
  };
  const hasUnconnected = (): boolean => network.peers().length + 1 < deps.members();
  const publish = (reports: readonly Uint8Array[]): void => {
    for (const report of reports) {
      network.publish(topics.haves, report).catch((error: unknown) => {
        if (!deps.closing.aborted) logger.debug('cannot announce what this node has', { error: String(error) });
      });
    }
  };
  const publishAll = (): void => {
    const packs: PackId[] = [];
    for (const { pack, present } of store.inventory())
      if (present.bits.some((byte) => byte !== 0) && !isClosed(pack)) packs.push(pack);
    publish(messages.takeAll(packs));
  };
  return {
    start() {
      // The first report waits a little, because no peer is connected yet.
      clock.after(MIN_ANNOUNCE_MS + random.next() * 1000, publishAll);
      const completeInterval = (): TrickleBounds => intervalFrom(COMPLETE_MS, COMPLETE_MS_PER_MEMBER);
      complete = repeatLessOften(deps, completeInterval, () => {
        publishAll();
        deps.onComplete(completeInterval());
      });
      const changesInterval = (): TrickleBounds => intervalFrom(CHANGES_MS, ANNOUNCE_MS_PER_MEMBER);
      changes = repeatLessOften(deps, changesInterval, () => {
        if (hasUnconnected()) publish(messages.takeChanges());
      });
    },
    changed(pack, isWanted) {
      messages.changed(pack);
      // A pack that is being fetched changes all the time. Unconnected nodes learn that it started, then ever less
      // often how far it is, and soon that it is complete. Without that, later nodes would ask the origin.
      if (isWanted) return;
      complete?.news();
      changes?.news();
    },
    setWants(packs) {
      messages.setWants(packs);
      if (!messages.hasNewWants || cancelWants) return;
      cancelWants = clock.after(announceMs(deps.members()), () => {
        cancelWants = undefined;
        if (!messages.hasNewWants) return;
        publish(hasUnconnected() ? messages.takeChanges() : messages.takeWants());
        // A complete report is not needed for that: if many nodes start together, each would receive it from all others
        // while the first pieces arrive.
        changes?.news();
      });
    },
    reportNow() {
      if (changes && hasUnconnected()) publish(messages.takeChanges());
    },
    newcomer: () => complete?.news(),
    get sequence() {
      return messages.sequence;
    },
    nextSequence: () => messages.nextSequence(),
  };
}

/**
 * Builds the messages to the whole cluster about what this node has: changes, and now and then everything, because
 * messages get lost and new nodes have received nothing. Pure: the caller publishes the messages.
 */
export interface ReportMessages {
  changed(pack: PackId): void;
  setWants(packs: Iterable<PackId>): void;
  /** A message with the packs that this node wants, if they have changed. */
  takeWants(): Uint8Array[];
  /**
   * Messages with the changes since the last call, and with the wanted packs if there are any. Empty if nothing
   * changed.
   */
  takeChanges(): Uint8Array[];
  /** Messages with everything. */
  takeAll(packs: Iterable<PackId>): Uint8Array[];
  /** Sequence number of the last message. */
  readonly sequence: number;
  nextSequence(): number;
  readonly hasNewWants: boolean;
}

export function createReportMessages(
  deps: { readonly read: (pack: PackId) => PieceSet },
  options: { readonly firstSequence: number },
): ReportMessages {
  const changes = new Set<PackId>();
  let wants: readonly string[] = [];
  let reportedWants = wants;
  let hasEverWanted = false;
  let { firstSequence: sequence } = options;

  /** A fetch that ends and begins again is no change. */
  const hasNewWants = (): boolean => wants.join() !== reportedWants.join();
  const messages = (packs: readonly PackId[], withWants: boolean): Uint8Array[] => {
    const out: Uint8Array[] = [];
    if (withWants) reportedWants = wants;
    const { maxHavesPacks } = protocolLimits;
    for (let from = 0; from < packs.length || (from === 0 && withWants); from += maxHavesPacks) {
      const haves = packs.slice(from, from + maxHavesPacks).map((pack): PackHave => ({ pack, set: deps.read(pack) }));
      sequence += 1;
      out.push(encodeHavesMessage({ sequence, packs: haves, wants: withWants && from === 0 ? wants : undefined }));
    }
    return out;
  };
  return {
    changed: (pack) => void changes.add(pack),
    setWants(packs) {
      const names = [...new Set([...packs].map(wantName))].slice(0, protocolLimits.maxWants);
      hasEverWanted ||= names.length > 0;
      wants = names;
    },
    takeWants() {
      return hasNewWants() ? messages([], true) : [];
    },
    takeChanges() {
      const packs = [...changes];
      changes.clear();
      const isNews = hasNewWants();
      // The wanted packs take a few bytes, and the first message with them may have been lost.
      return packs.length > 0 || isNews ? messages(packs, isNews || wants.length > 0) : [];
    },
    takeAll(packs) {
      changes.clear();
      const all = [...packs];
      // A node that has nothing, and never wanted anything, need not report that.
      return all.length > 0 || hasEverWanted ? messages(all, true) : [];
    },
    get sequence() {
      return sequence;
    },
    nextSequence: () => (sequence += 1),
    get hasNewWants() {
      return hasNewWants();
    },
  };
}
