import { summaryPaths } from '@quarry/summaries';
import type { SessionSummary } from '@quarry/summaries';
import { query, routeOf, work } from '../../packages/daemon/src/control/control-call.ts';
import type { ControlRoute } from '../../packages/daemon/src/control/control-call.ts';
import {
  madeAudit,
  madeCluster,
  madeExplanation,
  madeFetches,
  madeHealth,
  madeHostList,
  madeImages,
  madeLimits,
  madeOverview,
  madeTransfers,
} from '../../packages/console/test/support/made-summaries.ts';
import { madeShelved, madeShelvedHistory } from './made-shelved.ts';
import { serveConsole } from './serve-console.ts';
import type { ServedConsole } from './serve-console.ts';

export interface MadeConsole extends ServedConsole {
  /** The path and body of each change request received. */
  readonly changes: readonly string[];
}

/** Serves a console that displays a sample cluster. */
export async function serveMadeConsole(of: {
  readonly members: number;
  /** Number of hosts taking part in the unshelve storm. Defaults to `members`, capped at 300. */
  readonly hosts?: number;
  readonly images: number;
  readonly transfers: number;
  readonly fetches: number;
  readonly mayControl: boolean;
  readonly port?: number;
}): Promise<MadeConsole> {
  const cluster = madeCluster(of.members, Math.min(8, of.members));
  const [images, fetches] = [madeImages(of.images), madeFetches(of.fetches)];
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
    limits: madeLimits,
  };
  const overview = madeOverview(of.hosts ?? Math.min(300, of.members));
  const shelved = madeShelved();
  const changes: string[] = [];
  const change = (path: string): ControlRoute =>
    routeOf(work(path), ({ args }) => void changes.push(`${path} ${JSON.stringify(args)}`));
  const served = await serveConsole(
    [
      routeOf(query(summaryPaths.session), () => session),
      routeOf(query(summaryPaths.cluster), () => cluster),
      routeOf(query(summaryPaths.hostList), () => madeHostList(cluster)),
      routeOf(query(summaryPaths.overview), () => ({ ...overview, shelved })),
      routeOf(query(summaryPaths.shelvedHistory), () => madeShelvedHistory(shelved, overview.atMs)),
      routeOf(query('/v1/images'), () => ({ event: 'done', result: images })),
      routeOf(query(summaryPaths.transfers), () => madeTransfers(of.transfers, Date.now())),
      routeOf(query(summaryPaths.clusterFetches), () => fetches),
      routeOf(query<unknown, { rest: string }>(`${summaryPaths.fetches}/*`), ({ args }) => {
        const fetch = fetches.find((each) => each.fetch === args.rest);
        return fetch && madeExplanation(fetch);
      }),
      routeOf(query(summaryPaths.health), () => madeHealth),
      routeOf(query(`${summaryPaths.copies}/*`), () => 3),
      routeOf(query('/v1/audit'), () => ({ event: 'done', result: madeAudit })),
      ...['/v1/limits', '/v1/purge', '/v1/pause', '/v1/drain', '/v1/ban'].map(change),
    ],
    of.port,
  );
  return { ...served, changes };
}
