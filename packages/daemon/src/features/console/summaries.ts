/** Serves the console's static files, the user's permissions and the host list. */
import { readdir, readFile } from 'node:fs/promises';
import type { Caller, ClusterSummary, MemberStats, MemberSummary, SessionSummary } from '@quarry/summaries';
import { messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import { hostNames } from '../../cluster/member-names.ts';
import type { BannedPeer } from '../../common/call-types.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import type { ControlResponse, ControlRoute } from '../../control/control-call.ts';

/** Returns the caller's name and whether the caller is allowed to make changes. */
export function permissionsOf(caller: Caller): Pick<SessionSummary, 'caller' | 'mayControl'> {
  switch (caller.via) {
    case 'console':
      return { caller: caller.name, mayControl: caller.role === 'control' };
    case 'socket':
      return { caller: caller.claimedUser ?? `uid ${caller.ownerUid}`, mayControl: true };
    case 'swarm':
      return { caller: caller.peer, mayControl: false };
  }
}

/** The only files that the console serves, by URL path. */
const FILES: Readonly<Record<string, { readonly name: string; readonly type: string }>> = {
  '/': { name: 'index.html', type: 'text/html; charset=utf-8' },
  '/page.js': { name: 'page.js', type: 'text/javascript; charset=utf-8' },
  '/look.css': { name: 'look.css', type: 'text/css; charset=utf-8' },
};

type PageFiles = ReadonlyMap<string, Uint8Array>;

/**
 * Routes for the static files, which need no token because the page contains the login form. The files are loaded or
 * built on the first request.
 */
export function pageRoutes(load: () => Promise<PageFiles>): readonly ControlRoute[] {
  let loading: Promise<PageFiles> | undefined;
  const loaded = (): Promise<PageFiles> => {
    loading ??= load().catch((error: unknown) => {
      loading = undefined; // retry on the next request
      throw error;
    });
    return loading;
  };
  return Object.entries(FILES).map(([path, { name, type }]) => ({
    method: 'GET',
    path,
    role: 'public',
    async handle(): Promise<ControlResponse> {
      const body = (await loaded()).get(name) ?? '';
      return { kind: 'bytes', headers: { 'content-type': type }, body };
    },
  }));
}

/**
 * Loads the console's static files. A bundle ships them in `page/` next to the code. When Quarry runs from source, they
 * are built first.
 * @throws DaemonError DAEMON_FILE_UNUSABLE
 */
export async function loadPage(): Promise<PageFiles> {
  const folder = new URL('../page/', import.meta.url);
  try {
    return import.meta.url.endsWith('.ts') ? await buildPageFromSource() : await readPage(folder);
  } catch (cause) {
    throw new DaemonError(
      'DAEMON_FILE_UNUSABLE',
      `cannot load the console page (${messageOf(cause)}). Run "quarry status" to see the same data`,
      { cause },
    );
  }
}

async function readPage(folder: URL): Promise<PageFiles> {
  const names = await readdir(folder);
  return new Map(await Promise.all(names.map(async (name) => [name, await readFile(new URL(name, folder))] as const)));
}

async function buildPageFromSource(): Promise<PageFiles> {
  const { buildPage } = await import('@quarry/console/build-page'); // lazy: bundles do not include esbuild
  return new Map((await buildPage()).map(({ name, bytes }) => [name, bytes]));
}

/** A cluster member and the addresses that it announces. */
type PlacedMember = Pick<MemberSummary, 'peer' | 'host' | 'zone' | 'role'> & {
  readonly addresses: readonly string[];
};

interface ClusterSummaryDeps {
  readonly clock: Clock;
  readonly self: Pick<MemberSummary, 'peer' | 'host' | 'zone' | 'role'>;
  /** This daemon's addresses. */
  readonly addresses: () => readonly string[];
  readonly selfStats: () => MemberStats;
  /** All other members. */
  readonly members: () => readonly (PlacedMember & Pick<Member, 'passthroughReason'>)[];
  /** The tracker's peer ID. */
  readonly tracker: () => string | null;
  readonly banned: () => readonly BannedPeer[];
  /** Peer IDs of removed hosts. The set changes while the daemon runs. */
  readonly removed: ReadonlySet<string>;
}

/** The tracker's view of the hosts. */
export interface ReportedHosts {
  /** Keyed by peer ID. */
  readonly stats: Readonly<Record<string, MemberStats>>;
  /** Hosts that have disconnected. */
  readonly silent: readonly Omit<PlacedMember, 'addresses'>[];
}

/** How long a disconnected member is still listed, in the `silent` state. */
const SHOW_SILENT_MS = 900_000;

/**
 * Returns a function that summarizes the cluster on demand, with no background work. A member that was present in an
 * earlier call and is now missing is reported as `silent`.
 */
export function createClusterSummary(deps: ClusterSummaryDeps): (reported: ReportedHosts) => ClusterSummary {
  const { clock, self } = deps;
  const seen = new Map<string, { readonly member: Omit<PlacedMember, 'addresses'>; readonly atMs: number }>();
  return (reported) => {
    const nowMs = clock.now();
    for (const member of reported.silent)
      seen.set(member.peer, { member: seen.get(member.peer)?.member ?? member, atMs: nowMs - 1 });
    const banned = new Map(deps.banned().map(({ peer, reason }) => [peer, reason]));
    const present = deps.members();
    const passthrough = new Set(present.filter(({ passthroughReason }) => passthroughReason).map(({ peer }) => peer));
    const hosts = hostNames([{ ...self, addresses: deps.addresses() }, ...present]);
    for (const { peer, zone, role } of present)
      seen.set(peer, { member: { peer, host: hosts.get(peer) ?? '', zone, role }, atMs: nowMs });
    const stats = deps.selfStats();
    const members: MemberSummary[] = [{ ...self, host: hosts.get(self.peer) ?? '', state: stats.state, stats }];
    for (const [peer, { member, atMs }] of seen) {
      if (banned.has(peer)) continue;
      if (nowMs - atMs > SHOW_SILENT_MS || deps.removed.has(peer)) {
        seen.delete(peer);
        continue;
      }
      const stats = atMs === nowMs ? (reported.stats[peer] ?? null) : null;
      const state = passthrough.has(peer) ? 'passthrough' : (stats?.state ?? 'ok');
      members.push({ ...member, state: atMs === nowMs ? state : 'silent', stats });
    }
    for (const [peer, reason] of banned) {
      const member = seen.get(peer)?.member ?? { peer, host: '', zone: '', role: 'node' };
      members.push({ ...member, state: 'banned', reason, stats: null });
    }
    return { self: self.peer, tracker: deps.tracker(), members };
  };
}
