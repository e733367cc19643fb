import { mkdtemp, rm, statfs } from 'node:fs/promises';
import { availableParallelism, freemem, loadavg } from 'node:os';
import { join } from 'node:path';
import { listFetches, showStatus } from '@quarry/daemon';
import { createLifecycle, formatBytes, systemClock as clock } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import { countWrongBytes, makeImages } from '../toolkit/images.ts';
import type { GeneratedImage } from '../toolkit/images.ts';
import { pollUntilSolved } from '../toolkit/timeouts.ts';
import { startDemoCloud } from './demo-cloud.ts';
import type { DemoCloud, DemoHost } from './demo-cloud.ts';
import type { DemoDisplay, DemoReport, DemoResult, HostSummary, StormSummary } from './demo-report.ts';

interface DemoOptions {
  /** Path of the `quarry` program. */
  readonly script: string;
  /** Amount of data in the base image that all instances were created from. */
  readonly baseBytes: number;
  readonly linkBytesPerSecond: number;
  readonly signal: AbortSignal;
}

interface RunContext extends DemoDisplay, DemoCloud {
  readonly signal: AbortSignal;
}

interface Snapshot extends GeneratedImage {
  readonly id: string;
  /** The host that unshelves the snapshot, which is never the host that shelved it. */
  readonly target: DemoHost;
}

/** Downloads a snapshot to a file and reports the bytes received so far. */
type Download = (snapshot: Snapshot, file: string, onReceived: (received: HostSummary) => void) => Promise<void>;

const HOSTS = 3;
const INSTANCES_PER_HOST = 3;
const SIGNING = { everyMs: 200, limitMs: 600_000 };
const LISTING = { everyMs: 20, limitMs: 60_000 };
const REDRAW_MS = 200;
/**
 * Disk space for the snapshots, their copies in Glance and on the hosts, and the caches, as a multiple of the image
 * size.
 */
const SPACE_FACTOR = 40;
const NOTHING: HostSummary = { disk: 0, peers: 0, store: 0 };

/**
 * Shelves instances, then unshelves all of them concurrently on different hosts: first directly from Glance, then
 * through Quarry. Removes its temporary files afterwards.
 * @throws LoadTestError
 */
export async function runDemo(display: DemoDisplay, options: DemoOptions): Promise<DemoReport> {
  const { note } = display;
  const { script, baseBytes, linkBytesPerSecond, signal } = options;
  const directory = await makeDirectory(baseBytes * SPACE_FACTOR);
  const lifecycle = createLifecycle();
  lifecycle.onClose('the temporary directory', () => rm(directory, { recursive: true, force: true, maxRetries: 3 }));
  try {
    if ((loadavg()[0] ?? 0) > availableParallelism())
      note('This machine is busy, so the demo will be slower than a real cluster.');
    note(`Starting a minimal Glance, a seeder and ${HOSTS} compute hosts …`);
    const count = HOSTS * INSTANCES_PER_HOST;
    const images = await makeImages({ dir: join(directory, 'disks'), seed: 1, baseBytes, snapshots: count, signal });
    const [baseImage, ...disks] = images as [GeneratedImage, ...GeneratedImage[]];
    const plan = { script, directory, baseImage, hosts: HOSTS, linkBytesPerSecond, signal };
    const context: RunContext = { ...display, ...(await startDemoCloud(plan, lifecycle)), signal };

    note(`Each host boots ${INSTANCES_PER_HOST} instances from the same public image and shelves them …`);
    await Promise.all(
      context.hosts.map(({ gateway }) => gateway.download(context.baseImageId, '/dev/null', { signal })),
    );
    const bytesBefore = context.storeBytes();
    const snapshots = await shelveAll(context, disks);
    const shelveBytes = context.storeBytes() - bytesBefore;
    note(`Unshelving all ${count} instances, each on a different host from the one that shelved it.`);
    const withoutQuarry = await unshelveAll(context, snapshots, 'Without Quarry', directDownload(context));
    const withQuarry = await unshelveAll(context, snapshots, 'With Quarry', quarryDownload(context));
    return {
      hosts: HOSTS,
      images: count,
      imageBytes: sizeOf(snapshots),
      linkBytesPerSecond,
      withoutQuarry,
      withQuarry: { ...withQuarry, storeBytes: shelveBytes + withQuarry.storeBytes },
      wrongBytes: withoutQuarry.wrongBytes + withQuarry.wrongBytes,
    };
  } finally {
    await lifecycle.close();
  }
}

/**
 * Shelves all instances and waits until the seeder has signed every snapshot. In a real cloud, signing finishes long
 * before the unshelve.
 */
async function shelveAll(context: RunContext, disks: readonly GeneratedImage[]): Promise<readonly Snapshot[]> {
  const { hosts, seeder, baseImageId, signal } = context;
  const snapshots: Snapshot[] = [];
  const shelveOn = async ({ gateway }: DemoHost, index: number): Promise<void> => {
    const target = hosts[(index + 1) % HOSTS] as DemoHost;
    for (const disk of disks.filter((_, number) => number % HOSTS === index))
      snapshots.push({ ...disk, target, id: await gateway.shelve(disk, baseImageId, { signal }) });
  };
  await Promise.all(hosts.map(shelveOn));
  await pollUntilSolved({ clock, signal }, SIGNING, async () => {
    const { readiness } = await seeder.client.call(showStatus, {}, { signal });
    return readiness?.readySnapshots === disks.length
      ? undefined
      : 'Timed out waiting for the seeder to sign all snapshots.';
  });
  return snapshots;
}

/** Downloads on all hosts concurrently while showing progress, then compares each file with its source. */
async function unshelveAll(
  { hosts, storeBytes, show, signal }: RunContext,
  snapshots: readonly Snapshot[],
  title: string,
  download: Download,
): Promise<DemoResult> {
  const outputPathOf = ({ path }: Snapshot): string => `${path}.unshelved`;
  const byHost = hosts.map((host) => snapshots.filter(({ target }) => target === host));
  const received = new Map<Snapshot, HostSummary>();
  const bytesBefore = storeBytes();
  const startMs = clock.now();
  let isComplete = false;
  const summary = (): StormSummary => ({
    title,
    isComplete,
    seconds: (clock.now() - startMs) / 1000,
    hosts: byHost.map((own) => own.map((snapshot) => received.get(snapshot) ?? NOTHING).reduce(addSummaries)),
    hostBytes: sizeOf(snapshots) / HOSTS,
  });
  const downloadEach = async (own: readonly Snapshot[]): Promise<void> => {
    for (const snapshot of own) await download(snapshot, outputPathOf(snapshot), (now) => received.set(snapshot, now));
  };
  const all = Promise.all(byHost.map(downloadEach)).then(() => (isComplete = true));
  while (!isComplete) {
    show(summary());
    await Promise.race([all, clock.sleep(REDRAW_MS, { signal })]);
  }
  const last = summary();
  show(last);
  const result = {
    seconds: last.seconds,
    storeBytes: storeBytes() - bytesBefore,
    hosts: last.hosts,
    wrongBytes: 0,
  };
  for (const snapshot of snapshots) {
    result.wrongBytes += await countWrongBytes(snapshot.path, outputPathOf(snapshot), { signal });
    await rm(outputPathOf(snapshot));
  }
  return result;
}

function directDownload({ glance, signal }: RunContext): Download {
  return ({ id }, file, onReceived) =>
    glance.download(id, file, { signal, onProgress: (store) => onReceived({ ...NOTHING, store }) });
}

function quarryDownload({ signal }: RunContext): Download {
  return async ({ id, target }, file, onReceived) => {
    await target.gateway.download(id, file, { signal });
    // A download appears in the node's list shortly after its last byte is sent, so poll for it.
    await pollUntilSolved({ clock, signal }, LISTING, async () => {
      const downloads = await target.node.client.call(listFetches, {}, { signal });
      const sources = downloads.find(({ image }) => image === id)?.bytesBySource;
      if (!sources) return `${target.node.name} did not report its completed download.`;
      onReceived({ disk: sources.local, peers: sources.peer, store: sources.seeder + sources.origin });
      return undefined;
    });
  };
}

function sizeOf(images: readonly GeneratedImage[]): number {
  return images.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}

function addSummaries(a: HostSummary, b: HostSummary): HostSummary {
  return { disk: a.disk + b.disk, peers: a.peers + b.peers, store: a.store + b.store };
}

/**
 * Creates the working directory, in memory if enough is free. Otherwise all hosts share one disk, whose throughput
 * would limit them.
 * @throws LoadTestError STORM_IMPOSSIBLE_HERE
 */
async function makeDirectory(neededBytes: number): Promise<string> {
  const { TMPDIR } = process.env;
  const candidates = TMPDIR ? [TMPDIR] : [...(freemem() > 2 * neededBytes ? ['/dev/shm'] : []), '/var/tmp'];
  for (const candidate of candidates) {
    const { bavail, bsize } = await statfs(candidate).catch(() => ({ bavail: 0, bsize: 0 }));
    if (bavail * bsize >= neededBytes) return await mkdtemp(join(candidate, 'quarry-demo-'));
  }
  const space = `${formatBytes(neededBytes)} of free space in ${candidates.at(-1)}`;
  throw new LoadTestError(
    'STORM_IMPOSSIBLE_HERE',
    `The demo needs ${space}. Set TMPDIR to a directory on another disk.`,
  );
}
