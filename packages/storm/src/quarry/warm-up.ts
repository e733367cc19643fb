import { join } from 'node:path';
import { evictPacks, showStatus } from '@quarry/daemon';
import type { Storm } from '@quarry/scenario';
import type { Stage } from '../contestant.ts';
import { curl, curlArguments, deleteRequest, unshelveRequests } from '../glance/nova-requests.ts';
import type { NovaRequest } from '../glance/nova-requests.ts';
import { MAX_PROMPT_HOSTS } from '../network/storm-network.ts';
import { writeRuns } from '../source-images.ts';
import { pollUntilSolved } from '../toolkit/waiting.ts';
import { gatewayUrl } from './node-flags.ts';
import type { Cluster } from './start-cluster.ts';

/** With many hosts each image would take ten minutes, and the result depends mostly on this machine anyway. */
const imagesFor = ({ hosts }: Storm): number => (hosts.length > MAX_PROMPT_HOSTS ? 0 : 2);
const MAX_CHUNKS = 128;
/** Packs of storms have small numbers. */
const FIRST_PACK = 1 << 30;
const emptyWithinMs = (nodes: number): number => 60_000 + 1000 * nodes;
const POLL_MS = 500;
/**
 * Hosts announce within 30 s that chunks are gone. A few hosts do this so quickly that the storm need not wait for it.
 */
const QUIET_MS_PER_HOST = 750;

/** A quarter of the largest image, up to 8 MiB. */
function chunksFor({ images }: Storm): number {
  const sizes = images.map(({ runs }) => runs.reduce((sum, { chunkCount }) => sum + chunkCount, 0));
  return Math.min(MAX_CHUNKS, Math.ceil(Math.max(...sizes) / 4));
}

/** Uploads the images for `warmUp` to Glance, and returns their ids. @throws StormError STORM_PART_FAILED */
export async function makeWarmUpImages(stage: Stage): Promise<readonly string[]> {
  const { storm, network, glance, directory, signal } = stage;
  const ids: string[] = [];
  for (let image = 0; image < imagesFor(storm); image += 1) {
    const file = join(directory, `warm-up-${image}.img`);
    const run = { pack: FIRST_PACK + image, firstChunk: 0, chunkCount: chunksFor(storm) };
    await writeRuns(file, [run], { seed: 0, signal });
    const json = { name: `warm-up-${image}`, disk_format: 'raw', container_format: 'bare', visibility: 'public' };
    const create: NovaRequest = { method: 'POST', path: '/v2/images', body: { type: 'application/json', json } };
    const options = { url: glance.url, token: glance.token, file, isLastShown: true };
    const created = await curl(network.origin, curlArguments([create], options), { signal });
    const { id } = JSON.parse(created) as { readonly id: string };
    const upload: NovaRequest = { method: 'PUT', path: `/v2/images/${id}/file`, file: 'sent' };
    await curl(network.origin, curlArguments([upload], options), { signal });
    ids.push(id);
  }
  return ids;
}

/**
 * All hosts unshelve these images, which are then deleted. In a real cluster daemons have run for weeks, but a new
 * daemon needs 3 s of CPU time to compile its code; 40 of them on two cores need a minute. The links have their limits
 * meanwhile, because a daemon remembers the speed of its link: after a faster one it requests pieces that are too
 * large. Resolves when no host has chunks of these images.
 * @throws StormError STORM_PART_FAILED
 */
export async function warmUp(stage: Stage, cluster: Cluster, ids: readonly string[]): Promise<void> {
  const { network, glance, clock, signal } = stage;
  const options = { url: gatewayUrl, token: glance.token, file: '/dev/null' };
  await network.shape({ signal });
  for (const id of ids) {
    const words = curlArguments(unshelveRequests(id), options);
    await Promise.all(network.hosts.map((place) => curl(place, words, { signal })));
  }
  await network.unshape({ signal });
  const [first] = network.hosts;
  if (!first) return;
  for (const id of ids) await curl(first, curlArguments([deleteRequest(id)], options), { signal });
  // A node that was still writing when the image was deleted may have kept some chunks.
  const holders = new Set(cluster.nodes.filter((node) => node !== undefined));
  await pollUntilSolved(stage, { everyMs: POLL_MS, limitMs: emptyWithinMs(holders.size) }, async () => {
    for (const node of holders) {
      if ((await node.client.call(showStatus, {}, { signal })).store.presentBytes === 0) holders.delete(node);
      else await node.client.call(evictPacks, { maxBytes: 0 }, { signal });
    }
    const names = [...holders].map(({ name }) => name).join(', ');
    return holders.size === 0 ? undefined : `these nodes still have chunks of a deleted image: ${names}`;
  });
  await clock.sleep(QUIET_MS_PER_HOST * cluster.nodes.length, { signal });
}
