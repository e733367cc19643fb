import { explainFetch, listFetches } from '@quarry/daemon';
import type { Storm, StormUnshelve } from '@quarry/scenario';
import type { Attempt, AttemptAccount, Contestant, ProcessFault, Stage } from '../contestant.ts';
import { curlArguments, startCurl, unshelveRequests } from '../glance/nova-requests.ts';
import type { ReadyCurl } from '../glance/nova-requests.ts';
import { placeOf } from '../network/storm-network.ts';
import { bringHoldings, shelveImage } from '../quarry/bring-holdings.ts';
import { gatewayUrl } from '../quarry/node-flags.ts';
import { planHoldings } from '../quarry/plan-holdings.ts';
import type { HoldingsPlan } from '../quarry/plan-holdings.ts';
import { startCluster } from '../quarry/start-cluster.ts';
import type { Cluster } from '../quarry/start-cluster.ts';
import { makeWarmUpImages, warmUp } from '../quarry/warm-up.ts';
import { within } from '../toolkit/waiting.ts';
import type { Waiting } from '../toolkit/waiting.ts';

/** A daemon that is still stalled does not answer. */
const ACCOUNT_MS = 30_000;

/** Real daemons: a node with a gateway on every host, and seeders next to Glance. See `ClusterOptions.bundle`. */
export function createQuarry(bundle?: string): Contestant {
  return {
    name: 'quarry',
    about:
      'a node with a gateway on every host, run as deploy/systemd does, and seeders that read Glance’s store by path',
    needs: ['curl'],
    prepare: (stage) => prepare(stage, bundle),
  };
}

async function prepare(stage: Stage, bundle: string | undefined): Promise<Attempt> {
  const { glance, clock } = stage;
  const cluster = await prepareCluster(stage, bundle);
  const clients = startClients(stage);
  let startMs = Infinity;
  return {
    async unshelve(unshelve, file, waiting) {
      const id = glance.requireId(unshelve.image);
      startMs = Math.min(startMs, clock.wallMs());
      const request = curlArguments(unshelveRequests(id), { url: gatewayUrl, token: glance.token, file });
      await clients.clientOf(unshelve)(request, waiting);
    },
    shelve: async (shelve, waiting) => void (await shelveImage(stage, shelve, waiting)),
    fault: (fault, waiting) => inflictFault({ stage, cluster }, fault, waiting),
    processes: () => cluster.processes(),
    account: (waiting) =>
      within(ACCOUNT_MS, 'a daemon did not report its downloads', waiting, (late) =>
        accountOf(stage, cluster, startMs, late),
      ),
  };
}

/** Starts the daemons, warms them up, and gives hosts the data that they have at the start. */
async function prepareCluster(stage: Stage, bundle: string | undefined): Promise<Cluster> {
  const { storm, glance, clock, note } = stage;
  const startedMs = clock.now();
  const seconds = (): string => `${((clock.now() - startedMs) / 1000).toFixed(0)} s`;
  const plan = planHoldings(storm);
  // If the storm has no seeder, the preparation may still need one.
  const isSeederLent = storm.origin.seeders === 0 && needsSeeder(plan);
  const warmUpImages = await makeWarmUpImages(stage);
  const cluster = await startCluster(stage, {
    bundle,
    seeders: isSeederLent ? 1 : storm.origin.seeders,
    seeded: [...seededImages(storm, plan).flatMap((image) => glance.id(image) ?? []), ...warmUpImages],
  });
  note(`the cluster is complete after ${seconds()}`);
  if (warmUpImages.length > 0) {
    await warmUp(stage, cluster, warmUpImages);
    note(`all hosts are warm after ${seconds()}`);
  }
  await bringHoldings(stage, cluster, plan);
  if (isSeederLent) await Promise.all(cluster.seeders.splice(0).map((seeder) => seeder.kill()));
  return cluster;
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

/** Images that seeders have from the start: all but those that hosts shelve before or during the storm. */
function seededImages({ images, shelves }: Storm, plan: HoldingsPlan): readonly number[] {
  const shelved = new Set([...shelves, ...plan.shelves].map(({ image }) => image));
  return [...images.keys()].filter((image) => !shelved.has(image));
}

function needsSeeder({ prefetches, reads }: HoldingsPlan): boolean {
  return prefetches.length > 0 || reads.length > 0;
}

/**
 * Applies a fault to daemons with signals. Returns false for `slowCpu`: a slow processor would also slow down the
 * measurement. `restart` ignores `tornChunks`, because a kill loses no data that the kernel has.
 */
async function inflictFault(
  { stage, cluster }: { readonly stage: Stage; readonly cluster: Cluster },
  fault: ProcessFault,
  { signal }: Waiting,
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

const EXPLAINED_HOSTS = 3;

/**
 * Asks the daemons for their downloads since `startMs` (Unix time): where the data came from, and why the slowest hosts
 * needed their time. The slowest one explains it like `quarry explain`. Hosts that are dead at the end report nothing.
 */
export async function accountOf(
  { storm, network, glance }: Pick<Stage, 'storm' | 'network' | 'glance'>,
  { nodes }: Pick<Cluster, 'nodes'>,
  startMs: number,
  waiting: Waiting,
): Promise<AttemptAccount> {
  const names = new Map([
    ...[network.origin, ...network.hosts].map(({ address, name }) => [address, name] as const),
    ...storm.images.map(({ name }, image) => [glance.id(image) ?? name, name] as const),
  ]);
  const named = (text: string): string => text.replaceAll(/[\w.-]+\w/g, (word) => names.get(word) ?? word);
  const fetches = await Promise.all(
    nodes.map(async (node, host) => {
      const ended = (await node?.client.call(listFetches, {}, waiting)) ?? [];
      return ended.filter(({ beganAtMs }) => beganAtMs >= startMs).map((fetch) => ({ ...fetch, host }));
    }),
  );
  const sources = { local: 0, peer: 0, seeder: 0, origin: 0 };
  for (const { bytesBySource } of fetches.flat())
    for (const source of Object.keys(sources) as (keyof typeof sources)[]) sources[source] += bytesBySource[source];

  const downloads = fetches
    .flat()
    .filter(({ via }) => via === 'gateway')
    .toSorted((a, b) => b.durationMs - a.durationMs);
  const slowestOfHosts = downloads.filter(({ host }, i) => downloads.findIndex((each) => each.host === host) === i);
  const [slowest, ...others] = slowestOfHosts.slice(0, EXPLAINED_HOSTS);
  const explained = slowest && (await nodes[slowest.host]?.client.call(explainFetch, { rest: slowest.fetch }, waiting));
  const shortly = others.map(
    ({ host, durationMs, cause }) => `${network.hosts[host]?.name} took ${(durationMs / 1000).toFixed(2)} s: ${cause}`,
  );
  return {
    sources,
    explanation: [...(explained?.words ?? []), ...shortly].map(named),
    causes: downloads.map(({ host, image, cause }) => ({ host, image: named(image), cause: named(cause) })),
  };
}
