// Starts daemons on the data directories that the scenario left behind, and collects what they still know.
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { certify, createIdentity, createLibp2pNetwork, loadClusterKey, parsePeerId } from '@quarry/network';
import { createCluster, type Cluster, type ClusterOptions, type RunningDaemon } from '@quarry/rig';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { summaryPaths } from '@quarry/summaries';
import { query } from '../../packages/daemon/src/control/control-call.ts';
import { wasPublicAnswer, wasPublicRequest } from '../../packages/daemon/src/images/public-history-messages.ts';
import { startSmallGlance } from '../integration/support/small-glance.ts';
import { run, startNode, startSeeder, stop, WRITTEN_AT_MS, type HostName, type Json } from './commands.ts';
import { bytesOf, IMAGES, INSTANCE, UNSEEN_SNAPSHOT } from './images.ts';

const pick = (from: Json, fields: string): Json =>
  Object.fromEntries(fields.split(' ').flatMap((name) => (from[name] === undefined ? [] : [[name, from[name]]])));
const sorted = (list: Json[], fields: string): Json[] =>
  list.map((each) => pick(each, fields)).toSorted((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));

/** The result is the same for every build that opens the directories whole. */
export async function readBack(root: string, build: ClusterOptions): Promise<Json> {
  // The hosts never meet and Glance has no images, so neither can replace what it has lost.
  const glance = await startSmallGlance([]);
  using cleanup = new DisposableStack();
  cleanup.defer(() => glance.stop());
  await using cluster = await createCluster({ ...build, root, wallMs: WRITTEN_AT_MS + 3_600_000 });
  const [seederDaemon] = await Promise.all([
    startSeeder(cluster, `${glance.url}/unavailable`),
    startNode(cluster, glance.url),
  ]);
  const [seeder, node] = await Promise.all([readHost(cluster, 'controller'), readHost(cluster, 'compute-1')]);
  const fetched = join(root, 'fetched');
  const { bytesBySource } = await run(cluster, 'compute-1', 'fetch', IMAGES.base.id, fetched);
  return {
    seeder: {
      ...seeder,
      hosts: sorted(await run(cluster, 'controller', 'hosts'), 'peer name role group'),
      watched: (await run(cluster, 'controller', 'watch')).counts,
      readiness: await seederDaemon.client.call(query(summaryPaths.shelvedHistory)),
      wasPublic: await askAboutRetiredImage(root, seederDaemon),
      skippedInGlance: await listPurgedImages(cluster, seederDaemon),
    },
    node: { ...node, fetched: { bytesBySource, isRight: bytesOf('debian').equals(await readFile(fetched)) } },
    setAside: (await readdir(root, { recursive: true })).filter((name) => name.endsWith('.damaged')),
  };
}

/** Asks as a node does. No command shows the answer. */
async function askAboutRetiredImage(root: string, seeder: RunningDaemon): Promise<Json> {
  const key = await loadClusterKey(join(root, 'controller', 'cluster.key'));
  if (!key) throw new Error('the seeder has no cluster key');
  const guest = await certify(await createIdentity(systemRandom), { role: 'node', name: 'guest', zone: '' }, key);
  const network = await createLibp2pNetwork(
    { ...guest, clock: systemClock, random: systemRandom, logger: silentLogger },
    {},
  );
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => network.close());
  const { signal } = new AbortController();
  await network.dialBootstrap([seeder.address], { signal });
  const request = wasPublicRequest.encode({ image: imageRef(IMAGES.retired.id) });
  return wasPublicAnswer.decode(
    await network.call(parsePeerId(seeder.nodeId), 'was-public', request, { signal, maxBytes: 1024 }),
  );
}

/** Restarts the seeder with a Glance that has only purged images, and returns those that it still refuses to read. */
async function listPurgedImages(cluster: Cluster, seeder: RunningDaemon): Promise<Json[]> {
  const glance = await startSmallGlance([IMAGES.purged, UNSEEN_SNAPSHOT]);
  using cleanup = new DisposableStack();
  cleanup.defer(() => glance.stop());
  await stop(seeder);
  const restarted = await startSeeder(cluster, glance.url);
  await run(cluster, 'controller', 'watch', 'now');
  const { images } = await run(cluster, 'controller', 'watch', '--stage', 'skipped');
  await stop(restarted);
  return sorted(
    images.filter(({ reason }: Json) => /purge/.test(reason)),
    'ref',
  );
}

async function readHost(cluster: Cluster, host: HostName): Promise<Json> {
  const { nodeId, cache, control, today, swarm } = await run(cluster, host, 'status');
  const downloads: Json[] = await run(cluster, host, 'explain');
  const explain = async ({ fetch }: Json): Promise<Json> => {
    const explained = await run(cluster, host, 'explain', fetch);
    const overlap = explained.words.find((line: string) => line.includes('other download'));
    return { ...explained, overlappingDownloads: Number.parseInt(overlap ?? '0') };
  };
  const { pins } = await run(cluster, host, 'pin');
  const images: Json[] = await run(cluster, host, 'images', '--by-demand');
  const audit: Json[] = await run(cluster, host, 'audit');
  const { snapshots = [] } = await run(cluster, host, 'explain', INSTANCE);
  return {
    nodeId,
    cache: pick(cache, 'packs presentBytes pinnedPacks'),
    control,
    today: pick(today, 'images failed bytesBySource'),
    banned: sorted(swarm.banned, 'peer reason'),
    images: sorted(images, 'image name imageBytes dedupScope hash localBytes rawImageBytes'),
    requested: sorted(
      images.filter((image) => image.perDay > 0),
      'image',
    ),
    pins: sorted(
      pins.filter((pin: Json) => pin.host === nodeId),
      'owner image',
    ),
    audit: audit.map((entry) => pick(entry, 'at action')),
    instance: snapshots.map((snapshot: Json) => ({
      ...pick(snapshot, 'image name project'),
      events: sorted(snapshot.events, 'kind result node beganAtMs durationMs text'),
    })),
    history: sorted(
      await Promise.all(downloads.map(explain)),
      'fetch image via isOk bytesBySource cause whyNotShared overlappingDownloads',
    ),
  };
}
