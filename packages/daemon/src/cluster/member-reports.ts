import type { MemberStats, OperatorState } from '@quarry/summaries';
import type { PackCache, PeerId } from '@quarry/content';
import type { DownloadTable } from '@quarry/download/history';
import { createRequestLimit } from '@quarry/network/messages';
import type { Abortable, Clock } from '@quarry/runtime';
import type { ControlSummary } from '../common/call-types.ts';
import { version } from '../version.ts';
import type { SwarmCounters, SwarmStats } from '../common/swarm-stats.ts';
import type { RateRing } from './transfer-rates.ts';

/** The reports that a member serves to authorized peers. These names are part of the protocol and must not change. */
type MemberReportName =
  | 'audit'
  | 'complete-images'
  | 'console'
  | 'fetches'
  | 'fetch'
  | 'demand'
  | 'limit'
  | 'moves'
  | 'names'
  | 'offer'
  | 'refusal'
  | 'public'
  | 'served-projects'
  | 'site'
  | 'snapshot-events'
  | 'view';

/** Returns a report as a JSON value, or undefined if it does not exist. `query` is unvalidated input from a peer. */
type ReadMemberReport = (query: unknown, options: Abortable & { readonly peer: PeerId }) => unknown;

/** Per-peer request rate limit, because some reports are large. */
const REQUEST_LIMIT = { burst: 64, perSecond: 20 };

export type MemberReports = ReturnType<typeof createMemberReports>;

/**
 * Creates the registry of reports that the daemon's components serve to peers. Reports that identify private images are
 * served only to trusted peers.
 */
export function createMemberReports(deps: { readonly clock: Clock; readonly trusts: (peer: string) => boolean }) {
  const reports = new Map<string, { readonly read: ReadMemberReport; readonly isForAll: boolean }>();
  const admits = createRequestLimit(deps.clock, REQUEST_LIMIT);
  return {
    /**
     * Registers a report. With `isForAll`, it is also served to untrusted members.
     * @throws TypeError if a report with this name is already registered
     */
    provide(
      name: MemberReportName,
      read: ReadMemberReport,
      { isForAll = false }: { readonly isForAll?: boolean } = {},
    ): void {
      if (reports.has(name)) throw new TypeError(`the report ${name} is already registered`);
      reports.set(name, { read, isForAll });
    },
    /** Handles a peer's request for a report. Resolves to undefined if the request is refused. */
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

/** Returns a function that reads this node's summary statistics, which the console shows here and on other nodes. */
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
    // A stopping seeder also counts as draining, because it waits for nodes to fetch the chunks that only it holds.
    const unpausedState = isDraining || leaving !== undefined ? 'draining' : 'ok';
    const state: OperatorState = isPaused ? 'paused' : unpausedState;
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
