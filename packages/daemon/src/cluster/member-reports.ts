import type { MemberStats, OwnState } from '@quarry/summaries';
import type { PackCache, PeerId } from '@quarry/content';
import type { DownloadTable } from '@quarry/download/records';
import { createRequestLimit } from '@quarry/network/messages';
import type { Abortable, Clock } from '@quarry/runtime';
import type { ControlSummary } from '../common/call-types.ts';
import { version } from '../version.ts';
import type { SwarmCounters, SwarmStats } from '../common/swarm-stats.ts';
import type { RateRing } from './transfer-rates.ts';

/** The reports that members give to authorised peers. The names are part of the protocol and must not change. */
type MemberReportName =
  | 'audit'
  | 'console'
  | 'fetches'
  | 'fetch'
  | 'demand'
  | 'moves'
  | 'names'
  | 'offer'
  | 'refusal'
  | 'public'
  | 'prepares-disks'
  | 'view';

/** Returns a report as JSON, or undefined if it does not exist. `query` comes from a peer and is not checked. */
type ReadMemberReport = (query: unknown, options: Abortable & { readonly peer: PeerId }) => unknown;

/** Limit on the requests of one peer, because some reports are large. */
const REQUEST_LIMIT = { burst: 64, perSecond: 20 };

export type MemberReports = ReturnType<typeof createMemberReports>;

/** Reports that parts of the daemon provide to peers. Only trusted peers receive reports that name private images. */
export function createMemberReports(deps: { readonly clock: Clock; readonly trusts: (peer: string) => boolean }) {
  const reports = new Map<string, { readonly read: ReadMemberReport; readonly isForAll: boolean }>();
  const admits = createRequestLimit(deps.clock, REQUEST_LIMIT);
  return {
    /**
     * `isForAll`: also answers members that are not trusted.
     * @throws TypeError if a report with this name exists
     */
    provide(
      name: MemberReportName,
      read: ReadMemberReport,
      { isForAll = false }: { readonly isForAll?: boolean } = {},
    ): void {
      if (reports.has(name)) throw new TypeError(`the report ${name} exists already`);
      reports.set(name, { read, isForAll });
    },
    /** Answers a request of a peer. Undefined: the request is refused. */
    async answer(
      name: string,
      query: unknown,
      { peer, signal }: { readonly peer: string; readonly signal: AbortSignal },
    ): Promise<unknown> {
      const report = reports.get(name);
      if (!report || !(report.isForAll || deps.trusts(peer)) || !admits(peer as PeerId)) return undefined;
      return await report.read(query, { peer: peer as PeerId, signal });
    },
  };
}

/** A few numbers about this node, for the console here and on other nodes. */
export function createMemberStats({
  clock,
  cache,
  swarm,
  rates,
  ...deps
}: {
  readonly clock: Clock;
  readonly cache: Pick<PackCache, 'usage'>;
  readonly cacheMaxBytes: number;
  /** The state set by an operator. */
  readonly operator: () => Pick<ControlSummary, 'isPaused' | 'isDraining'>;
  readonly swarm: { stats(): Pick<SwarmStats, 'leaving'> };
  readonly downloads: Pick<DownloadTable, 'running'>;
  readonly rates: Pick<RateRing<keyof SwarmCounters>, 'rate'>;
}): () => MemberStats {
  return () => {
    const { leaving } = swarm.stats();
    const { isPaused, isDraining } = deps.operator();
    // a seeder that stops drains, too: it waits until other nodes have the chunks that only it has
    const unpausedState = isDraining || leaving !== undefined ? 'draining' : 'ok';
    const state: OwnState = isPaused ? 'paused' : unpausedState;
    return {
      state,
      version,
      atMs: clock.wallMs(),
      presentBytes: cache.usage().presentBytes,
      maxBytes: deps.cacheMaxBytes,
      sentBytesPerSecond: rates.rate('sentBytes'),
      receivedBytesPerSecond: rates.rate('receivedBytes'),
      originBytesPerSecond: rates.rate('originEgressBytes'),
      fetches: deps.downloads.running().length,
      rssBytes: process.memoryUsage.rss(),
    };
  };
}
