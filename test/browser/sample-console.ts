import { summaryPaths } from '@quarry/summaries';
import type { SessionSummary } from '@quarry/summaries';
import { query, routeOf, work } from '../../packages/daemon/src/control/control-call.ts';
import type { ControlRoute } from '../../packages/daemon/src/control/control-call.ts';
import {
  sampleAudit,
  sampleCluster,
  sampleDistribution,
  sampleExplanation,
  sampleFetches,
  sampleHealth,
  sampleHostList,
  sampleImages,
  sampleLimits,
  sampleOverview,
  sampleTransfers,
} from '../../packages/console/test/support/sample-summaries.ts';
import { sampleShelved, sampleShelvedHistory } from './sample-shelved.ts';
import { serveConsole } from './serve-console.ts';
import type { ServedConsole } from './serve-console.ts';

export interface SampleConsole extends ServedConsole {
  /** The path and body of each change request received. */
  readonly changes: readonly string[];
}

/** Serves a console that displays a sample cluster. */
export async function serveSampleConsole(of: {
  readonly members: number;
  /** Number of hosts taking part in the unshelve storm. Defaults to `members`, capped at 300. */
  readonly hosts?: number;
  readonly images: number;
  readonly transfers: number;
  readonly fetches: number;
  readonly mayControl: boolean;
  readonly port?: number;
}): Promise<SampleConsole> {
  const cluster = sampleCluster(of.members, Math.min(8, of.members));
  const [images, fetches] = [sampleImages(of.images), sampleFetches(of.fetches)];
  const session: SessionSummary = {
    caller: 'tester',
    mayControl: of.mayControl,
    self: cluster.self,
    host: 'storage-1',
    role: 'seeder',
    zone: 'rack-01',
    version: '0.1.0',
    startedAtMs: Date.now() - 3_600_000,
    isPaused: false,
    limits: sampleLimits,
  };
  const overview = sampleOverview(of.hosts ?? Math.min(300, of.members));
  const shelved = sampleShelved();
  const changes: string[] = [];
  const change = (path: string): ControlRoute =>
    routeOf(work(path), ({ args }) => void changes.push(`${path} ${JSON.stringify(args)}`));
  const served = await serveConsole(
    [
      routeOf(query(summaryPaths.session), () => session),
      routeOf(query(summaryPaths.cluster), () => cluster),
      routeOf(query(summaryPaths.hostList), () => sampleHostList(cluster)),
      routeOf(query(summaryPaths.overview), () => ({ ...overview, shelved })),
      routeOf(query(summaryPaths.shelvedHistory), () => sampleShelvedHistory(shelved, overview.atMs)),
      routeOf(query(summaryPaths.unready), () => []),
      routeOf(query('/v1/images'), () => ({ event: 'done', result: images })),
      routeOf(query(summaryPaths.transfers), () => sampleTransfers(of.transfers, Date.now())),
      routeOf(query(summaryPaths.clusterFetches), () => fetches),
      routeOf(query<unknown, { rest: string }>(`${summaryPaths.fetches}/*`), ({ args }) => {
        const fetch = fetches.find((each) => each.fetch === args.rest);
        return fetch && sampleExplanation(fetch);
      }),
      routeOf(query(summaryPaths.health), () => sampleHealth),
      routeOf(query(summaryPaths.distribution), () => sampleDistribution(cluster, images)),
      routeOf(query('/v1/names'), () => ({ hosts: {}, images: {} })),
      routeOf(query('/v1/audit'), () => ({ event: 'done', result: sampleAudit })),
      ...['/v1/limits', '/v1/purge', '/v1/pause', '/v1/drain', '/v1/ban'].map(change),
    ],
    of.port,
  );
  return { ...served, changes };
}
