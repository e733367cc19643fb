// Runs a seeder's tracker without a cache. The first IPC message starts it, and each later message requests its CPU and
// memory usage.
import { once } from 'node:events';
import { createLibp2pNetwork } from '@quarry/network';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { openTracker, serveSegments } from '@quarry/tracker';
import { segmentChannel } from '@quarry/tracker/decisions';
import { credentialsOf, memberOf, packsOf, SEGMENTS } from './scripted-host.ts';

const [{ clusterKey, sizeBytes }] = (await once(process, 'message')) as [{ clusterKey: string; sizeBytes: number }];
const base = { clock: systemClock, random: systemRandom, logger: silentLogger };
const network = await createLibp2pNetwork(
  { ...base, ...(await credentialsOf('seeder', clusterKey)) },
  { listen: ['/ip4/127.0.0.1/tcp/0'] },
);
const self = memberOf(network.peerId, 'seeder');
const standalone = { isExpelled: () => false, expectsPeers: false, savedMembers: [], saveMembers() {} };
const opened = openTracker({ ...base, ...standalone, network, self: () => self });
serveSegments(opened.tracker, { network });
const holdings = packsOf(sizeBytes).map((pack) => ({ pack, whole: SEGMENTS, partial: [] }));
const send = opened.client.open(segmentChannel, {
  onConnect: () => send({ ended: [], holdings, needs: [], progress: [] }),
  onNotice() {},
});
opened.start();
process.on('disconnect', () => process.exit());
process.on('message', () => {
  const { user, system } = process.cpuUsage();
  process.send?.({ cpuMs: (user + system) / 1000, rssBytes: process.memoryUsage.rss() });
});
process.send?.(network.addresses()[0] ?? '');
