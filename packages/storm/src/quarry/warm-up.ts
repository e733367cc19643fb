import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { evictPacks, showStatus } from '@quarry/daemon';
import {
  curl,
  curlArguments,
  deleteRequest,
  MAX_RESPONSIVE_HOSTS,
  pollUntilSolved,
  unshelveRequests,
  type NovaRequest,
  type Place,
} from '@quarry/rig';
import type { Storm } from '@quarry/scenario';
import type { RunContext } from '../download-method.ts';
import { chunksOf, writeRuns } from '../source-images.ts';
import type { Via } from './collect-stats.ts';
import { runFetch } from './fetch-command.ts';
import { gatewayUrl } from './node-flags.ts';
import type { LoadTestCluster } from './storm-topology.ts';

/**
 * Number of warm-up images. With many hosts the warm-up is skipped, because each image would take ten minutes and the
 * load test's results are then limited by this machine's CPUs anyway.
 */
const imagesFor = ({ hosts }: Storm): number => (hosts.length > MAX_RESPONSIVE_HOSTS ? 0 : 2);
const MAX_CHUNKS = 128;
/** Far above the pack numbers that scenarios use. */
const FIRST_PACK = 1 << 30;
const emptyWithinMs = (nodes: number): number => 60_000 + 1000 * nodes;
const POLL_MS = 500;
/** Gives the tracker time to learn that the chunks were evicted. */
const QUIET_MS = 1000;

/** Size of a warm-up image in chunks: a quarter of the largest image, up to 8 MiB. */
function chunksFor({ images }: Storm): number {
  const sizes = images.map(({ runs }) => chunksOf(runs));
  return Math.min(MAX_CHUNKS, Math.ceil(Math.max(...sizes) / 4));
}

/**
 * Uploads the images for `warmUp` and resolves to their IDs.
 * @throws LoadTestError STORM_PART_FAILED
 */
export async function uploadWarmUpImages(context: RunContext): Promise<readonly string[]> {
  const ids: string[] = [];
  while (ids.length < imagesFor(context.storm)) ids.push(await uploadSmallImage(context, ids.length));
  return ids;
}

/**
 * Uploads the nth small public image to Glance and returns its ID.
 * @throws LoadTestError STORM_PART_FAILED
 */
async function uploadSmallImage(context: RunContext, image: number): Promise<string> {
  const { storm, network, glance, directory, signal } = context;
  const file = join(directory, `warm-up-${image}.img`);
  const run = { pack: FIRST_PACK + image, firstChunk: 0, chunkCount: chunksFor(storm) };
  await writeRuns(file, [run], { seed: 0, signal });
  const json = { name: `warm-up-${image}`, disk_format: 'raw', container_format: 'bare', visibility: 'public' };
  const create: NovaRequest = { method: 'POST', path: '/v2/images', body: { type: 'application/json', json } };
  const options = { url: glance.url, token: glance.token, file, printsLast: true };
  const created = await curl(network.origin, curlArguments([create], options), { signal });
  const { id } = JSON.parse(created) as { readonly id: string };
  const upload: NovaRequest = { method: 'PUT', path: `/v2/images/${id}/file`, file: 'sent' };
  await curl(network.origin, curlArguments([upload], options), { signal });
  return id;
}

/**
 * Warms up the JIT compiler by having every host download the given images, and then deletes the images. Daemons in a
 * real cluster have been running for weeks, whereas a fresh daemon spends 3 s of CPU time compiling its code, which
 * adds up to a minute for 40 daemons on two cores. Links are rate-limited during the warm-up, because the tracker
 * remembers the throughput that it measures.
 *
 * Resolves once no host holds any chunks of these images.
 * @throws LoadTestError STORM_PART_FAILED
 */
export async function warmUp(
  context: RunContext,
  cluster: LoadTestCluster,
  ids: readonly string[],
  via: Via,
): Promise<void> {
  const { network, glance, clock, signal } = context;
  const options = { url: gatewayUrl, token: glance.token, file: '/dev/null' };
  await network.shape({ signal });
  for (const id of ids) {
    const args = curlArguments(unshelveRequests(id), options);
    const download = async (place: Place, host: number): Promise<void> => {
      if (via === 'gateway') return void (await curl(place, args, { signal }));
      const file = join(context.directory, `warm-up-of-${host}.img`);
      await runFetch(context, cluster, { host, id, file }, { signal });
      await rm(file);
    };
    await Promise.all(network.hosts.map(download));
  }
  await network.unshape({ signal });
  const [first] = network.hosts;
  if (!first) return;
  for (const id of ids) await curl(first, curlArguments([deleteRequest(id)], options), { signal });
  // A node that was still writing when the image was deleted may have retained some chunks.
  const holders = new Set(cluster.nodes.filter((node) => node !== undefined));
  await pollUntilSolved(context, { everyMs: POLL_MS, limitMs: emptyWithinMs(holders.size) }, async () => {
    for (const node of holders) {
      if ((await node.client.call(showStatus, {}, { signal })).cache.presentBytes === 0) holders.delete(node);
      else await node.client.call(evictPacks, { maxBytes: 0 }, { signal });
    }
    const names = [...holders].map(({ name }) => name).join(', ');
    return holders.size === 0 ? undefined : `these nodes still hold chunks of a deleted warm-up image: ${names}`;
  });
  await clock.sleep(QUIET_MS, { signal });
}
