import type { PeerId } from '@quarry/content';
import { createLifecycle, errorCode } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { ImageDistribution } from '@quarry/summaries';
import * as v from 'valibot';
import { requestFromEach } from '../../common/timeouts.ts';
import { listCompleteImages } from '../../images/list-images.ts';
import type { Node } from '../../node/node.ts';
import { showDistribution, showPins } from './api.ts';
import type { PinsReport } from './api.ts';
import { listPins } from './list-pins.ts';
import { makeDistribution } from './make-distribution.ts';
import { reuseResult } from './reuse-result.ts';

const REPORT = 'complete-images';
/** Keeps a report of Glance IDs within the size limit for reports. */
const MAX_IMAGES = 16_384;
const reportSchema = v.pipe(v.array(v.string()), v.maxLength(MAX_IMAGES));

export function connectPins(node: Node): void {
  const { base, disk, cluster, images } = node;
  const { requestPins, labels } = images;
  const listDeps = { clock: base.clock, self: disk.self, swarm: cluster.swarm, requestPins, labels };
  node.serve(showPins, ({ signal }) => listPins(listDeps, { signal }));
  serveDistribution(node, (options) => listPins(listDeps, options));
}

/**
 * Collects the prefetches and cached images of all compute hosts for the console. The hosts are queried rather than the
 * tracker, which knows only complete segments and would miss an image that shares part of a segment with another.
 */
function serveDistribution(node: Node, listAllPins: (options: Abortable) => Promise<PinsReport>): void {
  const { base, disk, cluster } = node;
  const { clock, logger } = base;
  const { swarm } = cluster;
  const lifecycle = createLifecycle();
  node.onClose(() => lifecycle.close());
  const { signal } = lifecycle;
  if (disk.self.role !== 'seeder') {
    // The list includes private images, so it is provided only to seeders.
    cluster.memberReports.provide(REPORT, async () =>
      (await listCompleteImages(disk, { signal })).slice(0, MAX_IMAGES),
    );
    return;
  }
  const collect = async (): Promise<ImageDistribution> => {
    const atMs = clock.wallMs();
    const names = cluster.hostNames();
    const members = [
      ...swarm.members().map((member) => ({ ...member, isConnected: true })),
      ...swarm.absentMembers().map((member) => ({ ...member, isConnected: false })),
    ];
    const hosts = members.flatMap(({ role, peer, host, zone, isConnected }) =>
      role === 'node' ? { peer, name: names.get(peer) || host || peer, zone, isConnected } : [],
    );
    const cached = new Map<string, readonly string[]>();
    const listImages = async (peer: PeerId, options: Abortable): Promise<void> => {
      cached.set(peer, v.parse(reportSchema, await swarm.requestReport(peer, REPORT, {}, options)));
    };
    const logMiss = (peer: PeerId, error: unknown): void =>
      logger.debug('a host did not report its cached images', { peer, code: errorCode(error) });
    const connected = hosts.flatMap(({ peer, isConnected }) => (isConnected ? peer : []));
    const [pins] = await Promise.all([
      listAllPins({ signal }),
      requestFromEach(connected, { clock, signal }, listImages, logMiss),
    ]);
    return makeDistribution({ atMs, hosts, cached, ...pins });
  };
  node.serve(showDistribution, reuseResult(clock, collect));
}
