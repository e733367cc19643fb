import { showMetrics } from '@quarry/daemon';
import {
  curl,
  curlArguments,
  deleteRequest,
  placeOf,
  startCurl,
  unshelveRequests,
  within,
  type ReadyCurl,
} from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import type { Storm, StormUnshelve } from '@quarry/scenario';
import type { MethodRun, DownloadMethod, ProcessFault, RunContext } from '../download-method.ts';
import { collectStats, type Via } from '../quarry/collect-stats.ts';
import { awaitLogged } from '../quarry/await-logged.ts';
import { preloadCaches, shelveImage } from '../quarry/preload-caches.ts';
import { watchDaemonCost } from '../quarry/daemon-cost.ts';
import { runFetch } from '../quarry/fetch-command.ts';
import { gatewayUrl, stallSecondsFor } from '../quarry/node-flags.ts';
import { planPreload } from '../quarry/plan-preload.ts';
import type { PreloadPlan } from '../quarry/plan-preload.ts';
import { startTopology } from '../quarry/storm-topology.ts';
import type { LoadTestCluster } from '../quarry/storm-topology.ts';
import { uploadWarmUpImages, warmUp } from '../quarry/warm-up.ts';

/** Timeout for collecting statistics, because a daemon that is suspended by a `stall` fault never responds. */
const STATS_TIMEOUT_MS = 30_000;

/**
 * Quarry with real daemons: a node with a gateway on every host, and seeders on the Glance machine. For `bundle`, see
 * `ClusterOptions.bundle`.
 */
export function createQuarry(bundle?: string, via: Via = 'gateway'): DownloadMethod {
  const client = via === 'file' ? 'and "quarry fetch"' : 'with a gateway';
  return {
    name: 'quarry',
    about: `a node ${client} on every host, started with the options from deploy/systemd, and seeders that read images through the Glance API`,
    needs: ['curl'],
    prepare: (context) => prepare(context, bundle, via),
  };
}

async function prepare(context: RunContext, bundle: string | undefined, via: Via): Promise<MethodRun> {
  const { glance, clock } = context;
  const cluster = await prepareCluster(context, bundle, via);
  const clients = via === 'gateway' ? startClients(context) : undefined;
  const fetchRssMiB = new Map<number | undefined, number>();
  const sentAtStartBytes = await glance.sentBytes(context);
  const savedBefore = await savedBytesOf(cluster, context);
  const describeCost = await watchDaemonCost(() => cluster.processes());
  let startMs = Infinity;
  return {
    seeder: cluster.seeders[0],
    async unshelve(unshelve, file, abortOptions) {
      const id = glance.requireId(unshelve.image);
      startMs = Math.min(startMs, clock.wallMs());
      if (!clients) {
        const { host } = unshelve;
        const rssMiB = await runFetch(context, cluster, { host, id, file }, abortOptions);
        return void fetchRssMiB.set(host, Math.max(rssMiB, fetchRssMiB.get(host) ?? 0));
      }
      const request = curlArguments(unshelveRequests(id), { url: gatewayUrl, token: glance.token, file });
      await clients.clientOf(unshelve)(request, abortOptions);
    },
    shelve: async (shelve, abortOptions) => void (await shelveImage(context, shelve, abortOptions)),
    fault: (fault) => injectFault({ context, cluster }, fault),
    processes: () => [
      ...cluster.processes().map((each) => ({ ...each, clientRssMiB: fetchRssMiB.get(each.host) })),
      ...cluster.writers,
    ],
    stats: (abortOptions) =>
      within(STATS_TIMEOUT_MS, 'a daemon did not report its downloads', abortOptions, async (timeout) => {
        const originSavedBytes = Math.max(0, (await savedBytesOf(cluster, timeout)) - savedBefore);
        const sentBytes = await glance.sentBytes(timeout);
        const cost = [...(await describeCost()), ...describeSharing(context.storm)];
        const stats = await collectStats(context, cluster, startMs, timeout, via);
        return {
          ...stats,
          originSavedBytes,
          storeBytes: sentBytes - sentAtStartBytes,
          dayStoreBytes: sentBytes - cluster.sentBeforeBytes,
          explanation: [...(stats.explanation ?? []), ...cost],
        };
      }),
  };
}

function describeSharing(storm: Storm): readonly string[] {
  const seconds = stallSecondsFor(storm);
  if (seconds === undefined) return [];
  return [
    `because the hosts share CPUs, the store ran at a higher priority and the download timeout was set to ${seconds} s`,
  ];
}

/** Bytes that compression saved on the seeders' transfers. */
async function savedBytesOf({ seeders }: LoadTestCluster, abortOptions: Abortable): Promise<number> {
  const texts = await Promise.all(seeders.map(({ client }) => client.call(showMetrics, {}, abortOptions)));
  const samples = texts.join('\n').matchAll(/^quarry_sent_(uncompressed_)?bytes_total\S* (\S+)$/gm);
  return samples.reduce((sum, [, isUncompressed, bytes]) => sum + (isUncompressed ? 1 : -1) * Number(bytes), 0);
}

/**
 * Starts the daemons, warms them up, and preloads the hosts with their initial data. `sentBeforeBytes` is the number of
 * bytes that Glance had sent before the shelve/unshelve cycle started.
 */
export async function prepareCluster(
  context: RunContext,
  bundle: string | undefined,
  via: Via,
): Promise<LoadTestCluster & { readonly sentBeforeBytes: number }> {
  const { storm, glance, clock, note } = context;
  const startedMs = clock.now();
  const seconds = (): string => `${((clock.now() - startedMs) / 1000).toFixed(0)} s`;
  const plan = planPreload(storm);
  // Preloading the caches can require a seeder even if the scenario has none.
  const isSeederTemporary = storm.origin.seeders === 0 && needsSeeder(plan);
  const warmUpImages = await uploadWarmUpImages(context);
  const seeded = [...seededImages(storm).flatMap((image) => glance.id(image) ?? []), ...warmUpImages];
  // The hosts will upload these snapshots themselves. Delete the copies that Glance was given for the other download
  // methods, or a seeder that polls Glance would read them.
  for (const { image } of plan.shelves) await deleteImage(context, image);
  const cluster = await startTopology(context, {
    bundle,
    hasOrigin: via === 'file',
    seeders: isSeederTemporary ? 1 : storm.origin.seeders,
    seeded,
  });
  note(`the cluster is ready after ${seconds()}`);
  await awaitRawImages(context, cluster);
  if (warmUpImages.length > 0) {
    await warmUp(context, cluster, warmUpImages, via);
    note(`all hosts are warmed up after ${seconds()}`);
  }
  const sentBeforeBytes = await glance.sentBytes(context);
  await preloadCaches(context, cluster, plan);
  if (isSeederTemporary) await Promise.all(cluster.seeders.splice(0).map((seeder) => seeder.kill()));
  return { ...cluster, sentBeforeBytes };
}

async function deleteImage({ network, glance, signal }: RunContext, image: number): Promise<void> {
  const args = curlArguments([deleteRequest(glance.requireId(image))], { url: glance.url, token: glance.token });
  await curl(network.origin, args, { signal });
}

/**
 * Waits for the seeders to build the raw images from which hosts prepare files. In a real cloud, this finishes long
 * before a storm.
 */
async function awaitRawImages(context: RunContext, { seeders }: LoadTestCluster): Promise<void> {
  const { storm, images, glance } = context;
  const ids = seededImages(storm).flatMap((image) => (images.files[image]?.md5 ? [glance.requireId(image)] : []));
  for (const seeder of seeders)
    await awaitLogged(context, seeder, { message: 'raw image published', refusal: 'skipping raw conversion', ids });
}

/** Pre-starts a single-use curl client for each unshelve. */
function startClients({ storm, network, lifecycle }: RunContext): { clientOf(unshelve: StormUnshelve): ReadyCurl } {
  const over = new AbortController();
  lifecycle.onClose('unused clients', () => over.abort(new Error('the load test has finished')));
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

/** Indexes of the images that seeders read from Glance at startup. */
function seededImages({ images, shelves }: Storm): readonly number[] {
  const shelvedLater = new Set(shelves.map(({ image }) => image));
  return images.flatMap(({ isUnread, replicaHosts }, image) =>
    isUnread || replicaHosts !== undefined || shelvedLater.has(image) ? [] : [image],
  );
}

function needsSeeder({ prefetches, shelves, reads }: PreloadPlan): boolean {
  return prefetches.length + shelves.length + reads.length > 0;
}

/**
 * Injects a fault by sending signals to the daemons. Returns false for `slowCpu`, because throttling the CPU would also
 * slow down the measurement. `restart` does not emulate partially written chunks (`tornChunks`), because killing a
 * process does not lose data that has already reached the kernel.
 */
async function injectFault(
  { context, cluster }: { readonly context: RunContext; readonly cluster: LoadTestCluster },
  fault: ProcessFault,
): Promise<boolean> {
  const { clock, lifecycle } = context;
  switch (fault.kind) {
    case 'kill': {
      const node = cluster.nodes[fault.host];
      cluster.nodes[fault.host] = undefined;
      await node?.kill();
      return true;
    }
    case 'restart':
      if (cluster.nodes[fault.host] === undefined) await cluster.startNode(fault.host);
      return true;
    case 'stall': {
      const node = cluster.nodes[fault.host];
      node?.signal('SIGSTOP');
      const lastsMs = fault.untilMs - fault.atMs;
      if (lastsMs < Infinity)
        lifecycle.onClose(
          'the stall timer',
          clock.after(lastsMs, () => node?.signal('SIGCONT')),
        );
      return true;
    }
    case 'malicious':
      cluster.nodes[fault.host]?.signal('SIGUSR2');
      return true;
    case 'seedersLeave':
      for (const seeder of cluster.seeders.splice(0)) seeder.signal(fault.isOrderly ? 'SIGTERM' : 'SIGKILL');
      return true;
    case 'slowCpu':
      return false;
  }
}
