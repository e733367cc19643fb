// Starts daemons on the data directories that the scenario left behind, and collects what they still know.
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { startSmallGlance } from '../integration/support/small-glance.ts';
import { bytesOf, createSite, IMAGES, WRITTEN_AT_MS, type HostName, type Json, type Site } from './site.ts';

const pick = (from: Json, fields: string): Json =>
  Object.fromEntries(fields.split(' ').flatMap((name) => (from[name] === undefined ? [] : [[name, from[name]]])));
const sorted = (list: Json[], fields: string): Json[] =>
  list.map((each) => pick(each, fields)).toSorted((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));

/** The result is the same for every build that opens the directories whole. */
export async function readBack(script: string, root: string): Promise<Json> {
  // The hosts never meet and Glance has no images, so neither can replace what it has lost.
  const glance = await startSmallGlance([]);
  using cleanup = new DisposableStack();
  cleanup.defer(() => glance.stop());
  await using site = createSite(script, root, WRITTEN_AT_MS + 3_600_000);
  await Promise.all([site.startSeeder(`${glance.url}/unavailable`), site.startNode(glance.url)]);
  const [seeder, node] = await Promise.all([readHost(site, 'controller'), readHost(site, 'compute-1')]);
  const fetched = join(root, 'fetched');
  const { bytesBySource } = await site.run('compute-1', 'fetch', IMAGES.base.id, fetched);
  return {
    seeder: {
      ...seeder,
      hosts: sorted(await site.run('controller', 'hosts'), 'peer name role group'),
      watched: (await site.run('controller', 'watch')).counts,
    },
    node: { ...node, fetched: { bytesBySource, isRight: bytesOf('debian').equals(await readFile(fetched)) } },
    setAside: (await readdir(root, { recursive: true })).filter((name) => name.endsWith('.damaged')),
  };
}

async function readHost(site: Site, host: HostName): Promise<Json> {
  const { nodeId, cache, control, today, swarm } = await site.run(host, 'status');
  const downloads: Json[] = await site.run(host, 'explain');
  const explain = async ({ fetch }: Json): Promise<Json> => {
    const explained = await site.run(host, 'explain', fetch);
    const overlap = explained.words.find((line: string) => line.includes('other download'));
    return { ...explained, overlappingDownloads: Number.parseInt(overlap ?? '0') };
  };
  const { pins } = await site.run(host, 'pin');
  const images: Json[] = await site.run(host, 'images', '--by-demand');
  const audit: Json[] = await site.run(host, 'audit');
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
    history: sorted(
      await Promise.all(downloads.map(explain)),
      'fetch image via isOk bytesBySource cause whyNotShared overlappingDownloads',
    ),
  };
}
