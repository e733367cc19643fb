import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { evictPacks, showMetrics, showStatus } from '@quarry/daemon';
import type { Abortable } from '@quarry/runtime';
import type { Storm, StormUnshelve } from '@quarry/scenario';
import type { Attempt, Contestant, ProcessFault, Stage } from '../contestant.ts';
import { curl, curlArguments, deleteRequest, startCurl, unshelveRequests } from '../glance/nova-requests.ts';
import type { NovaRequest, ReadyCurl } from '../glance/nova-requests.ts';
import { MAX_PROMPT_HOSTS, placeOf } from '../network/storm-network.ts';
import type { Place } from '../network/storm-network.ts';
import { accountOf, type Via } from '../quarry/account-of.ts';
import { awaitLogged } from '../quarry/await-logged.ts';
import { bringHoldings, shelveImage } from '../quarry/bring-holdings.ts';
import { watchDaemonCost } from '../quarry/daemon-cost.ts';
import { runFetch } from '../quarry/fetch-command.ts';
import { gatewayUrl, stallSecondsFor } from '../quarry/node-flags.ts';
import { planHoldings } from '../quarry/plan-holdings.ts';
import type { HoldingsPlan } from '../quarry/plan-holdings.ts';
import { startCluster } from '../quarry/start-cluster.ts';
import type { StormCluster } from '../quarry/start-cluster.ts';
import { pollUntilSolved, within } from '../toolkit/timeouts.ts';
import { chunksOf, writeRuns } from '../source-images.ts';

/** A daemon that is still stalled does not answer. */
const ACCOUNT_MS = 30_000;

/** Real daemons: a node with a gateway on every host, and seeders next to Glance. See `ClusterOptions.bundle`. */
export function createQuarry(bundle?: string, via: Via = 'gateway'): Contestant {
  const client = via === 'file' ? 'and "quarry fetch"' : 'with a gateway';
  return {
    name: 'quarry',
    about: `a node ${client} on every host, run as deploy/systemd does, and seeders that read Glance’s store by path`,
    needs: ['curl'],
    prepare: (stage) => prepare(stage, bundle, via),
  };
}

async function prepare(stage: Stage, bundle: string | undefined, via: Via): Promise<Attempt> {
  const { glance, clock } = stage;
  const cluster = await prepareCluster(stage, bundle, via);
  const clients = via === 'gateway' ? startClients(stage) : undefined;
  const fetchRssMiB = new Map<number | undefined, number>();
  const savedBefore = await savedBytesOf(cluster, stage);
  const describeCost = await watchDaemonCost(() => cluster.processes());
  let startMs = Infinity;
  return {
    seeder: cluster.seeders[0],
    async unshelve(unshelve, file, abortOptions) {
      const id = glance.requireId(unshelve.image);
      startMs = Math.min(startMs, clock.wallMs());
      if (!clients) {
        const { host } = unshelve;
        const rssMiB = await runFetch(stage, cluster, { host, id, file }, abortOptions);
        return void fetchRssMiB.set(host, Math.max(rssMiB, fetchRssMiB.get(host) ?? 0));
      }
      const request = curlArguments(unshelveRequests(id), { url: gatewayUrl, token: glance.token, file });
      await clients.clientOf(unshelve)(request, abortOptions);
    },
    shelve: async (shelve, abortOptions) => void (await shelveImage(stage, shelve, abortOptions)),
    fault: (fault, abortOptions) => inflictFault({ stage, cluster }, fault, abortOptions),
    processes: () => cluster.processes().map((each) => ({ ...each, clientRssMiB: fetchRssMiB.get(each.host) })),
    account: (abortOptions) =>
      within(ACCOUNT_MS, 'a daemon did not report its downloads', abortOptions, async (late) => {
        const originSavedBytes = Math.max(0, (await savedBytesOf(cluster, late)) - savedBefore);
        const cost = [...(await describeCost()), ...describeSharing(stage.storm)];
        const account = await accountOf(stage, cluster, startMs, late, via);
        return { ...account, originSavedBytes, explanation: [...(account.explanation ?? []), ...cost] };
      }),
  };
}

function describeSharing(storm: Storm): readonly string[] {
  const seconds = stallSecondsFor(storm);
  if (seconds === undefined) return [];
  return [
    `because the hosts share the processors, the origin had priority, and downloads timed out after ${seconds} s`,
  ];
}

/** Bytes that the seeders did not have to send because they compress. */
async function savedBytesOf({ seeders }: StormCluster, abortOptions: Abortable): Promise<number> {
  const texts = await Promise.all(seeders.map(({ client }) => client.call(showMetrics, {}, abortOptions)));
  const samples = texts.join('\n').matchAll(/^quarry_sent_(plain_)?bytes_total\S* (\S+)$/gm);
  return samples.reduce((sum, [, isPlain, bytes]) => sum + (isPlain ? 1 : -1) * Number(bytes), 0);
}

/** Starts the daemons, warms them up, and gives hosts the data that they have at the start. */
export async function prepareCluster(stage: Stage, bundle: string | undefined, via: Via): Promise<StormCluster> {
  const { storm, glance, clock, note } = stage;
  const startedMs = clock.now();
  const seconds = (): string => `${((clock.now() - startedMs) / 1000).toFixed(0)} s`;
  const plan = planHoldings(storm);
  // If the storm has no seeder, the preparation may still need one.
  const isSeederTemporary = storm.origin.seeders === 0 && needsSeeder(plan);
  const warmUpImages: string[] = [];
  for (let image = 0; image < imagesFor(storm); image += 1) warmUpImages.push(await uploadSmallImage(stage, image));
  const seeded = [...seededImages(storm).flatMap((image) => glance.id(image) ?? []), ...warmUpImages];
  // A seeder that is given no image reads all images of Glance.
  if (seeded.length === 0) seeded.push(await uploadSmallImage(stage, 0));
  const cluster = await startCluster(stage, {
    bundle,
    hasOrigin: via === 'file',
    seeders: isSeederTemporary ? 1 : storm.origin.seeders,
    seeded,
  });
  note(`the cluster is complete after ${seconds()}`);
  await awaitViews(stage, cluster);
  if (warmUpImages.length > 0) {
    await warmUp(stage, cluster, warmUpImages, via);
    note(`all hosts are warm after ${seconds()}`);
  }
  await bringHoldings(stage, cluster, plan);
  if (isSeederTemporary) await Promise.all(cluster.seeders.splice(0).map((seeder) => seeder.kill()));
  return cluster;
}

/** Seeders make the guest views of qcow2 images in the background. In a cloud that is done long before a storm. */
async function awaitViews(stage: Stage, { seeders }: StormCluster): Promise<void> {
  const { storm, images, glance } = stage;
  const ids = seededImages(storm).flatMap((image) => (images.files[image]?.md5 ? [glance.requireId(image)] : []));
  for (const seeder of seeders)
    await awaitLogged(stage, seeder, { message: 'guest view published', refusal: 'gets no guest view', ids });
}

/** Starts a client for each unshelve in advance. Each client works once. */
function startClients({ storm, network, lifecycle }: Stage): { clientOf(unshelve: StormUnshelve): ReadyCurl } {
  const over = new AbortController();
  lifecycle.onClose('unused clients', () => over.abort(new Error('the storm is over')));
  const start = ({ host }: StormUnshelve): ReadyCurl => startCurl(placeOf(network, host), over);
  const clients = new Map(storm.unshelves.map((unshelve) => [unshelve, start(unshelve)]));
  return {
    clientOf(unshelve) {
      const client = clients.get(unshelve) ?? start(unshelve);
      clients.delete(unshelve);
      return client;
    },
  };
}

/** Images that seeders read from Glance at their start. */
function seededImages({ images, shelves }: Storm): readonly number[] {
  const shelvedLater = new Set(shelves.map(({ image }) => image));
  return images.flatMap(({ isUnread, shelvedOn }, image) =>
    isUnread || shelvedOn !== undefined || shelvedLater.has(image) ? [] : [image],
  );
}

function needsSeeder({ prefetches, shelves, reads }: HoldingsPlan): boolean {
  return prefetches.length + shelves.length + reads.length > 0;
}

/**
 * Applies a fault to daemons with signals. Returns false for `slowCpu`: a slow processor would also slow down the
 * measurement. `restart` ignores `tornChunks`, because a kill loses no data that the kernel has.
 */
async function inflictFault(
  { stage, cluster }: { readonly stage: Stage; readonly cluster: StormCluster },
  fault: ProcessFault,
  { signal }: Abortable,
): Promise<boolean> {
  const { clock, lifecycle } = stage;
  switch (fault.kind) {
    case 'kill': {
      const node = cluster.nodes[fault.host];
      cluster.nodes[fault.host] = undefined;
      await node?.kill();
      return true;
    }
    case 'restart':
      if (cluster.nodes[fault.host] === undefined) await cluster.startNode(fault.host, { signal });
      return true;
    case 'stall': {
      const node = cluster.nodes[fault.host];
      node?.signal('SIGSTOP');
      const lastsMs = fault.untilMs - fault.atMs;
      if (lastsMs < Infinity)
        lifecycle.onClose(
          'a stall',
          clock.after(lastsMs, () => node?.signal('SIGCONT')),
        );
      return true;
    }
    case 'lie':
      cluster.nodes[fault.host]?.signal('SIGUSR2');
      return true;
    case 'seedersLeave':
      for (const seeder of cluster.seeders.splice(0)) seeder.signal(fault.isOrderly ? 'SIGTERM' : 'SIGKILL');
      return true;
    case 'slowCpu':
      return false;
  }
}

/** With many hosts each image would take ten minutes, and the result depends mostly on this machine anyway. */
const imagesFor = ({ hosts }: Storm): number => (hosts.length > MAX_PROMPT_HOSTS ? 0 : 2);
const MAX_CHUNKS = 128;
/** Packs of storms have small numbers. */
const FIRST_PACK = 1 << 30;
const emptyWithinMs = (nodes: number): number => 60_000 + 1000 * nodes;
const POLL_MS = 500;
/** Time for the tracker to hear that the chunks are gone. */
const QUIET_MS = 1000;

/** A quarter of the largest image, up to 8 MiB. */
function chunksFor({ images }: Storm): number {
  const sizes = images.map(({ runs }) => chunksOf(runs));
  return Math.min(MAX_CHUNKS, Math.ceil(Math.max(...sizes) / 4));
}

/** Uploads the n-th small public image to Glance, and returns its id. @throws StormError STORM_PART_FAILED */
async function uploadSmallImage(stage: Stage, image: number): Promise<string> {
  const { storm, network, glance, directory, signal } = stage;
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
 * All hosts unshelve these images, which are then deleted. In a real cluster daemons have run for weeks, but a new
 * daemon needs 3 s of CPU time to compile its code; 40 of them on two cores need a minute. The links have their limits
 * meanwhile, because the tracker remembers the speeds that it has measured.
 * Resolves when no host has chunks of these images.
 * @throws StormError STORM_PART_FAILED
 */
async function warmUp(stage: Stage, cluster: StormCluster, ids: readonly string[], via: Via): Promise<void> {
  const { network, glance, clock, signal } = stage;
  const options = { url: gatewayUrl, token: glance.token, file: '/dev/null' };
  await network.shape({ signal });
  for (const id of ids) {
    const words = curlArguments(unshelveRequests(id), options);
    const download = async (place: Place, host: number): Promise<void> => {
      if (via === 'gateway') return void (await curl(place, words, { signal }));
      const file = join(stage.directory, `warm-up-of-${host}.img`);
      await runFetch(stage, cluster, { host, id, file }, { signal });
      await rm(file);
    };
    await Promise.all(network.hosts.map(download));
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
  await clock.sleep(QUIET_MS, { signal });
}
