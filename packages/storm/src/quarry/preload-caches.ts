import { limits } from '@quarry/content';
import { showPins, showStatus, startPrefetch } from '@quarry/daemon';
import { curl, curlArguments, placeOf, pollUntilSolved, shelveSnapshot, type NovaRequest } from '@quarry/rig';
import { counted, createSemaphore, type Abortable } from '@quarry/runtime';
import { imageBytesOf, type Storm } from '@quarry/scenario';
import type { RunContext } from '../download-method.ts';
import { baseOf } from '../source-images.ts';
import { chunksOf } from '../source-images.ts';
import { LoadTestError } from '../load-test-error.ts';
import { awaitLogged } from './await-logged.ts';
import { gatewayUrl } from './node-flags.ts';
import type { PreloadPlan, PlannedRead } from './plan-preload.ts';
import type { LoadTestCluster, ClusterDaemon } from './storm-topology.ts';

const CONCURRENT_HOSTS = 4;
/** A prefetch request accepts at most 64 images. */
const IMAGES_PER_PREFETCH = 32;
const POLL_MS = 200;
const PRESENT_WITHIN_MS = 30_000;
/** Each poll queries every host, so poll infrequently. */
const REPLICAS_POLL_MS = 2000;
const REPLICAS_WITHIN_MS = 600_000;

/**
 * Preloads the hosts' caches with the scenario's initial data while links are unlimited, then verifies the result.
 * @throws LoadTestError STORM_PART_FAILED if a host does not end up with the expected data
 */
export async function preloadCaches(context: RunContext, cluster: LoadTestCluster, plan: PreloadPlan): Promise<void> {
  const { storm, glance, note, signal } = context;
  const slots = createSemaphore(CONCURRENT_HOSTS);
  if (plan.prefetches.length > 0) note(`prefetching ${counted(plan.prefetches.length, 'image')} to all hosts`);
  for (let from = 0; from < plan.prefetches.length; from += IMAGES_PER_PREFETCH) {
    const images = plan.prefetches.slice(from, from + IMAGES_PER_PREFETCH).map((image) => glance.requireId(image));
    await prefetch(seederOf(cluster), images, { signal });
  }
  if (plan.shelves.length > 0) note(`shelving ${counted(plan.shelves.length, 'image')}`);
  const shelving = plan.shelves.map((shelve) => slots.run(() => shelveImage(context, shelve, { signal }), { signal }));
  const shelved = await Promise.all(shelving);
  await Promise.all(
    cluster.seeders.map((seeder) => awaitLogged(context, seeder, { message: 'image seeded', ids: shelved })),
  );
  if (shelved.length > 0) note(`the seeders have signed all ${shelved.length} snapshots`);
  const replicaBytes = await awaitReplicas(context, cluster);
  if (plan.reads.length > 0) note('preloading partial images on hosts');
  const reads = Map.groupBy(plan.reads, ({ host }) => host);
  await Promise.all([...reads.values()].map((ofHost) => slots.run(() => readAll(context, ofHost), { signal })));
  if (storm.holdings.length === 0) return;
  const check = (host: number): Promise<void> => {
    const node = nodeOf(cluster, host);
    return checkCached(context, node, cachedRangeOf(storm, plan, host, replicaBytes.get(node.nodeId) ?? 0));
  };
  await Promise.all(storm.hosts.map((_, host) => slots.run(() => check(host), { signal })));
}

/**
 * Waits until every shelved snapshot has all of its replicas, which in a real cloud exist long before the unshelve.
 * Except for the shelving host, the seeder chooses the hosts, so they differ from those in the scenario. Resolves to the
 * total size of the replicas' changed blocks, by peer ID.
 */
async function awaitReplicas(
  { storm, clock, signal, note }: RunContext,
  cluster: LoadTestCluster,
): Promise<ReadonlyMap<string, number>> {
  const replicaBytes = new Map<string, number>();
  const wanted = storm.images.reduce((sum, { replicaHosts = [] }) => sum + replicaHosts.length, 0);
  if (wanted === 0) return replicaBytes;
  await pollUntilSolved({ clock, signal }, { everyMs: REPLICAS_POLL_MS, limitMs: REPLICAS_WITHIN_MS }, async () => {
    const { pins } = await seederOf(cluster).client.call(showPins, {}, { signal });
    const complete = pins.filter(({ owner, state }) => owner === 'shelve' && state === 'complete');
    if (complete.length < wanted) return `only ${complete.length} of ${wanted} replicas are complete`;
    for (const { host, presentBytes } of complete) replicaBytes.set(host, (replicaBytes.get(host) ?? 0) + presentBytes);
    return undefined;
  });
  note(`all ${wanted} replicas are complete`);
  return replicaBytes;
}

/** Uploads an image through the host's gateway, as Nova does, and returns its Glance ID. */
export async function shelveImage(
  context: Pick<RunContext, 'storm' | 'network' | 'glance' | 'images'>,
  { host, image }: { readonly host: number; readonly image: number },
  abortOptions: Abortable,
): Promise<string> {
  const { storm, network, glance, images } = context;
  const place = placeOf(network, host);
  const source = images.files[image];
  if (!source) throw new TypeError(`the scenario has no image ${image}`);
  const base = baseOf(storm, image);
  const id = await shelveSnapshot((args) => curl(place, args, abortOptions), {
    name: source.name,
    file: source.path,
    glanceUrl: glance.url,
    uploadUrl: gatewayUrl,
    token: glance.token,
    baseId: base === undefined ? undefined : glance.id(base),
  });
  glance.setId(image, id);
  return id;
}

/** Reads byte ranges of images through a host's gateway. */
async function readAll({ network, glance, signal }: RunContext, reads: readonly PlannedRead[]): Promise<void> {
  for (const { host, image, ranges } of reads) {
    const request: NovaRequest = { method: 'GET', path: `/v2/images/${glance.requireId(image)}/file` };
    const options = { url: gatewayUrl, token: glance.token };
    const args = ranges.flatMap(({ offset, length }, i) => [
      ...(i > 0 ? ['--next'] : []),
      '--range',
      `${offset}-${offset + length - 1}`,
      ...curlArguments([request], options),
    ]);
    await curl(placeOf(network, host), args, { signal });
  }
}

async function prefetch(at: ClusterDaemon, images: readonly string[], { signal }: Abortable): Promise<void> {
  const report = await at.client.call(startPrefetch, { images, nodes: [], zones: [], percent: 100 }, { signal });
  const failed = report.nodes.find(({ state }) => state !== 'complete');
  if (failed)
    throw new LoadTestError(
      'STORM_PART_FAILED',
      `could not prefetch image ${failed.image} to a node: ${failed.state} ${failed.reason ?? ''}`,
    );
}

interface ByteLimits {
  readonly minBytes: number;
  readonly maxBytes: number;
}

/** Returns how much a host may have cached when the storm starts. `replicaBytes` is the size of its actual replicas. */
function cachedRangeOf(storm: Storm, plan: PreloadPlan, host: number, replicaBytes: number): ByteLimits {
  if (plan.shelves.length === 0) {
    const held = storm.holdings.flatMap((holding) => (holding.host === host ? [holding.run] : []));
    const bytes = chunksOf(held) * limits.fixedChunkBytes;
    return { minBytes: bytes, maxBytes: bytes };
  }
  const ranges = plan.reads.flatMap((read) => (read.host === host ? read.ranges : []));
  const minBytes = replicaBytes + ranges.reduce((sum, { length }) => sum + length, 0);
  // A replica brings the chunks of its base image with it.
  const whole = new Set([...plan.prefetches, ...plan.shelves.map(({ image }) => storm.images[image]?.base ?? -1)]);
  return {
    minBytes,
    maxBytes: whole.values().reduce((sum, image) => sum + imageBytesOf(storm.images[image]), minBytes),
  };
}

/** Verifies a node's cache size. It polls because a node caches chunks shortly after sending them to the client. */
async function checkCached(
  { clock, signal }: RunContext,
  node: ClusterDaemon,
  { minBytes, maxBytes }: ByteLimits,
): Promise<void> {
  await pollUntilSolved({ clock, signal }, { everyMs: POLL_MS, limitMs: PRESENT_WITHIN_MS }, async () => {
    const { presentBytes } = (await node.client.call(showStatus, {}, { signal })).cache;
    if (presentBytes >= minBytes && presentBytes <= maxBytes) return undefined;
    return `${node.name} should have ${minBytes} to ${maxBytes} bytes cached when the storm starts, but has ${presentBytes}`;
  });
}

function nodeOf({ nodes }: LoadTestCluster, host: number): ClusterDaemon {
  const node = nodes[host];
  if (!node) throw new LoadTestError('STORM_PART_FAILED', `the node on host ${host} exited before the storm started`);
  return node;
}

function seederOf({ seeders: [seeder] }: LoadTestCluster): ClusterDaemon {
  if (!seeder) throw new LoadTestError('STORM_PART_FAILED', 'there is no seeder to preload images from');
  return seeder;
}
