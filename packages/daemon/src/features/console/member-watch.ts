import type { FetchSummary, MemberFigures, TransferView } from '@quarry/console';
import type { PeerId } from '@quarry/content';
import { createSingleFlight } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { bytesBySource, fits, isAmount, oneOf, optional } from '../../common/json.ts';
import type { Shape } from '../../common/json.ts';
import { askEach } from '../../common/waiting.ts';
import { notableFetches, parseRemoteFetches } from '../../fetch-records/open-fetch-records.ts';

interface MemberWatchDeps {
  readonly clock: Clock;
  readonly members: () => readonly WatchedMember[];
  readonly asker: MemberAsker;
}

const ROUND_MS = 5000;
const TRANSFERS_MS = 2000;
/** Older reports are not shown. */
const OLD_MS = 30_000;

/** Polls the members only while a console is open. A call returns the cached reports and starts the next round. */
export function createMemberWatch(deps: MemberWatchDeps) {
  const { clock, asker } = deps;
  const closing = new AbortController();
  const figures = new Map<string, { readonly atMs: number; readonly reported: MemberFigures }>();
  const fetching = new Map<string, { readonly atMs: number; readonly reported: readonly TransferView[] }>();
  let [roundAtMs, transfersAtMs, isAsking] = [-Infinity, -Infinity, false];

  const round = async (): Promise<void> => {
    const nowMs = clock.now();
    const members = deps.members();
    const there = new Set<string>(members.map(({ peer }) => peer));
    for (const known of [figures, fetching]) for (const peer of known.keys()) if (!there.has(peer)) known.delete(peer);
    if (nowMs - roundAtMs >= ROUND_MS) {
      roundAtMs = nowMs;
      const take = ({ peer }: WatchedMember, reported: unknown): void => {
        const read = figuresFrom(reported);
        if (read) figures.set(peer, { atMs: clock.now(), reported: read });
      };
      await asker.ask(members, { view: 'figures' }, take, closing);
    }
    if (clock.now() - transfersAtMs >= TRANSFERS_MS) {
      transfersAtMs = clock.now();
      const busy = members.filter(({ peer }) => (figures.get(peer)?.reported.fetches ?? 0) > 0);
      const names = new Set<string>(busy.map(({ peer }) => peer));
      for (const peer of fetching.keys()) if (!names.has(peer)) fetching.delete(peer);
      const take = (member: WatchedMember, reported: unknown): void =>
        void fetching.set(member.peer, { atMs: clock.now(), reported: transfersFrom(reported, member) });
      await asker.ask(busy, { view: 'transfers' }, take, closing);
    }
  };
  const isFresh = (known: { readonly atMs: number } | undefined): boolean =>
    known !== undefined && clock.now() - known.atMs <= OLD_MS;
  return {
    /** Starts a round, unless one is running or has just run. */
    look(): void {
      if (isAsking || closing.signal.aborted) return;
      isAsking = true;
      round()
        .catch(() => {}) // only closing ends a round early
        .finally(() => {
          isAsking = false;
        });
    },
    figuresOf(peer: string): MemberFigures | null {
      const known = figures.get(peer);
      return known && isFresh(known) ? known.reported : null;
    },
    /** Running downloads of the members. */
    transfers: (): readonly TransferView[] =>
      [...fetching.values()].filter(isFresh).flatMap(({ reported }) => reported),
    close: (): void => closing.abort(new Error('the daemon stops')),
  };
}

const MAX_TEXT_LENGTH = 512;
const isShortText = (value: unknown): boolean => typeof value === 'string' && value.length <= MAX_TEXT_LENGTH;

const figures: Readonly<Record<string, Shape>> = {
  state: oneOf('ok', 'paused', 'draining'),
  version: isShortText,
  atMs: isAmount,
  presentBytes: isAmount,
  maxBytes: isAmount,
  sentBytesPerSecond: isAmount,
  receivedBytesPerSecond: isAmount,
  originBytesPerSecond: isAmount,
  fetches: isAmount,
  rssBytes: isAmount,
};

const transfer: Readonly<Record<string, Shape>> = {
  fetch: isShortText,
  image: isShortText,
  via: isShortText,
  beganAtMs: isAmount,
  doneBytes: isAmount,
  totalBytes: optional(isAmount),
  bytesBySource,
  bytesPerSecond: isAmount,
  etaMs: optional(isAmount),
};

const MAX_TRANSFERS = 256;

/** Null if the member reported something else. */
export function figuresFrom(value: unknown): MemberFigures | null {
  // older versions do not report the state and the reads from Glance
  const reported = typeof value === 'object' && value !== null && { state: 'ok', originBytesPerSecond: 0, ...value };
  return fits<MemberFigures>(reported, figures) ? onlyFields(reported, figures) : null;
}

/** Drops fields that this host does not know: a compromised member could send large ones. */
function onlyFields<T extends object>(value: T, wanted: object): T {
  return Object.fromEntries(Object.entries(value).filter(([name]) => name in wanted)) as T;
}

/** Each transfer is listed under the member that reported it. */
export function transfersFrom(
  value: unknown,
  { peer, zone }: { readonly peer: string; readonly zone: string },
): readonly TransferView[] {
  return (Array.isArray(value) ? value : [])
    .slice(0, MAX_TRANSFERS)
    .filter((one) => fits<TransferView>(one, transfer))
    .map((one) => ({ ...onlyFields(one, transfer), fetch: `${peer}/${one.fetch}`, node: peer, zone }));
}

export interface WatchedMember {
  readonly peer: PeerId;
  readonly zone: string;
}

interface MemberAskerDeps {
  readonly clock: Clock;
  readonly swarm: Pick<QuarrySwarm, 'askView'>;
}

/** Requests a view from many members, a few at a time. */
interface MemberAsker {
  /**
   * Calls `take` with each answer. Members that refuse or do not answer are left out, and are not asked for this view
   * again for a while. Rejects when `signal` aborts.
   */
  ask<T extends WatchedMember>(
    members: readonly T[],
    { view, query }: { readonly view: string; readonly query?: unknown },
    take: (member: T, reported: unknown) => void,
    waiting: Abortable,
  ): Promise<void>;
}

/** Time until a member that refused or did not answer is asked again. */
const REFUSED_MS = 60_000;

export function createMemberAsker({ clock, swarm }: MemberAskerDeps): MemberAsker {
  const refusedAtMs = new Map<string, number>();
  return {
    async ask(members, { view, query = {} }, take, { signal }) {
      for (const [key, atMs] of refusedAtMs) if (clock.now() - atMs >= REFUSED_MS) refusedAtMs.delete(key);
      await askEach(
        members.filter(({ peer }) => !refusedAtMs.has(`${view} ${peer}`)),
        { clock, signal },
        async (member, waiting) => take(member, await swarm.askView(member.peer, view, query, waiting)),
        ({ peer }) => refusedAtMs.set(`${view} ${peer}`, clock.now()),
      );
    },
  };
}

interface ClusterFetchesDeps {
  readonly clock: Clock;
  readonly asker: MemberAsker;
  readonly members: () => readonly WatchedMember[];
  /** Of this daemon. */
  readonly own: () => readonly FetchSummary[];
}

/** How long the answers of members are used. */
const GOOD_MS = 10_000;
/** Maximum number of downloads from one member, and in total (about 250 KB of JSON). */
const OF_ONE = 12;
const OF_ALL = 600;

/**
 * Downloads that ended, here and on members that report to this daemon. The members are asked once for all users who
 * look at the same time.
 */
export function createClusterFetches(
  deps: ClusterFetchesDeps,
): (waiting: Abortable) => Promise<readonly FetchSummary[]> {
  const { clock, asker } = deps;
  const rounds = createSingleFlight<readonly FetchSummary[]>();
  let known: { readonly atMs: number; readonly reported: readonly FetchSummary[] } = { atMs: -Infinity, reported: [] };
  const round = async (signal: AbortSignal): Promise<readonly FetchSummary[]> => {
    const reported: FetchSummary[] = [];
    await asker.ask(
      deps.members(),
      { view: 'fetches', query: { most: OF_ONE } },
      ({ peer, zone }, answer) => {
        // a member can only report its own downloads; older versions send all that they know
        for (const fetch of notableFetches(parseRemoteFetches(answer), OF_ONE))
          reported.push({ ...fetch, node: peer, zone });
      },
      { signal },
    );
    known = { atMs: clock.now(), reported };
    return reported;
  };
  return async ({ signal }) => {
    const reported =
      clock.now() - known.atMs < GOOD_MS ? known.reported : await rounds.run('fetches', round, { signal });
    return notableFetches([...deps.own(), ...reported], OF_ALL);
  };
}
