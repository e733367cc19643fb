import { viewPaths } from '@quarry/console';
import type { SessionView } from '@quarry/console';
import { routeOf, view, work } from '../../packages/daemon/src/control/control-call.ts';
import type { ControlRoute } from '../../packages/daemon/src/control/control-call.ts';
import {
  madeAudit,
  madeCluster,
  madeExplanation,
  madeFetches,
  madeHealth,
  madeImages,
  madeLimits,
  madeOverview,
  madeTransfers,
} from '../../packages/console/test/support/made-views.ts';
import { serveConsole } from './serve-console.ts';
import type { ServedConsole } from './serve-console.ts';

export interface MadeConsole extends ServedConsole {
  /** Changes that were asked for: path and body. */
  readonly changes: readonly string[];
}

/** A console that shows an invented cluster. */
export async function serveMadeConsole(of: {
  readonly members: number;
  /** Hosts in the storm. Default: the members, up to 300. */
  readonly hosts?: number;
  readonly images: number;
  readonly transfers: number;
  readonly fetches: number;
  readonly mayControl: boolean;
  readonly port?: number;
}): Promise<MadeConsole> {
  const cluster = madeCluster(of.members, Math.min(8, of.members));
  const [images, fetches] = [madeImages(of.images), madeFetches(of.fetches)];
  const session: SessionView = {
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
  const changes: string[] = [];
  const change = (path: string): ControlRoute =>
    routeOf(work(path), ({ args }) => void changes.push(`${path} ${JSON.stringify(args)}`));
  const served = await serveConsole(
    [
      routeOf(view(viewPaths.session), () => session),
      routeOf(view(viewPaths.cluster), () => cluster),
      routeOf(view(viewPaths.overview), () => madeOverview(of.hosts ?? Math.min(300, of.members))),
      routeOf(view('/v1/images'), () => ({ event: 'done', result: images })),
      routeOf(view(viewPaths.transfers), () => madeTransfers(of.transfers, Date.now())),
      routeOf(view(viewPaths.clusterFetches), () => fetches),
      routeOf(view<unknown, { rest: string }>(`${viewPaths.fetches}/*`), ({ args }) => {
        const fetch = fetches.find((each) => each.fetch === args.rest);
        return fetch && madeExplanation(fetch);
      }),
      routeOf(view(viewPaths.health), () => madeHealth),
      routeOf(view(`${viewPaths.copies}/*`), () => 3),
      routeOf(view('/v1/audit'), () => ({ event: 'done', result: madeAudit })),
      ...['/v1/limits', '/v1/purge', '/v1/pause', '/v1/drain', '/v1/ban'].map(change),
    ],
    of.port,
  );
  return { ...served, changes };
}
