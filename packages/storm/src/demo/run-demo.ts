import { mkdir, mkdtemp, rm, statfs } from 'node:fs/promises';
import { availableParallelism, freemem, loadavg } from 'node:os';
import { join, resolve } from 'node:path';
import { listFetches, showStatus } from '@quarry/daemon';
import { countWrongBytes, pollUntilSolved, type RunningDaemon } from '@quarry/rig';
import { counted, errorCode, formatBytes, messageOf, systemClock as clock } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import { startDemoCloud } from './demo-topology.ts';
import type { DemoCloud, DemoHost } from './demo-topology.ts';
import type { DemoImage, ImageSet, ImageSize, ImageSource } from './demo-images.ts';
import type { DemoDisplay, DemoReport, DemoResult, HostSummary, Sources } from './demo-report.ts';

interface DemoOptions {
  /** Path of the `quarry` program. */
  readonly script: string;
  readonly images: ImageSource;
  /** If undefined, the rate is chosen from the size of the snapshots. */
  readonly linkBytesPerSecond: number | undefined;
  readonly signal: AbortSignal;
}

interface RunContext extends DemoDisplay, DemoCloud {
  /** Directory for the downloaded snapshots. */
  readonly directory: string;
  readonly signal: AbortSignal;
}

interface Snapshot extends DemoImage {
  readonly id: string;
  /** The host that unshelves the snapshot, which is never the host that shelved it. */
  readonly target: DemoHost;
}

/** Downloads a snapshot to a file, and reports the bytes written so far and their sources once they are known. */
type Download = (
  snapshot: Snapshot,
  file: string,
  onProgress: (doneBytes: number, sources: Sources) => void,
) => Promise<void>;

const HOSTS = 3;
const SIGNING = { everyMs: 200, minLimitMs: 600_000, minBytesPerMs: 5000 };
const LISTING = { everyMs: 20, limitMs: 60_000 };
const MIN_CACHE_BYTES = 2 ** 30;
const NOTHING: Sources = { disk: 0, peers: 0, store: 0 };

/**
 * Shelves instances, then unshelves all of them concurrently on different hosts: first directly from Glance, then
 * through Quarry. The cluster keeps running until the lifecycle is closed, which also removes the temporary files.
 * @throws LoadTestError
 */
export async function runDemo(
  display: DemoDisplay,
  options: DemoOptions,
  lifecycle: Lifecycle,
): Promise<{ readonly report: DemoReport; readonly seeder: RunningDaemon }> {
  const { note } = display;
  const { script, images, signal } = options;
  const neededBytes = spaceFor(images.sizes);
  const directory = await makeDirectory(neededBytes);
  lifecycle.onClose('the temporary directory', () => rm(directory, { recursive: true, force: true, maxRetries: 3 }));
  note(`Using up to ${formatBytes(neededBytes)} in ${directory}, which is deleted at the end.`);
  if ((loadavg()[0] ?? 0) > availableParallelism())
    note('This machine is busy, so the demo will be slower than a real cluster.');
  await mkdir(join(directory, 'disks'));
  const { base, snapshots: disks } = await images.prepare(join(directory, 'disks'), display, { signal });
  const linkBytesPerSecond = options.linkBytesPerSecond ?? chooseLinkRate(sizeOf(disks));

  note(`Starting a minimal Glance, a seeder and ${HOSTS} compute hosts …`);
  const upload = { doneBytes: 0, totalBytes: base.sizeBytes };
  const starting = startDemoCloud(
    {
      script,
      directory,
      baseImage: base,
      onUploaded: (doneBytes) => (upload.doneBytes = doneBytes),
      hosts: HOSTS,
      cacheBytes: Math.max(MIN_CACHE_BYTES, neededBytes),
      // These hosts prepare no disks, so converting a compressed snapshot would only use CPU time and space.
      hasRawImages: !disks.some(({ isCompressed }) => isCompressed),
      linkBytesPerSecond,
      signal,
    },
    lifecycle,
  );
  const cloud = await display.track('Starting', starting, () =>
    upload.doneBytes < upload.totalBytes ? upload : 'waiting for the hosts',
  );
  const context: RunContext = { ...display, ...cloud, directory, signal };

  note(`Booting ${counted(disks.length, 'instance')} from a public base image, then shelving …`);
  await cacheBaseImage(context, base);
  const bytesBefore = context.storeBytes();
  const snapshots = await shelveAll(context, disks);
  await awaitReady(context, snapshots);
  const shelveBytes = context.storeBytes() - bytesBefore;

  note('Unshelving each instance on a different host from the one that shelved it.');
  cloud.shapeLink();
  const direct = await unshelveAll(context, snapshots, 'Without Quarry', directDownload(context));
  const cached = await unshelveAll(context, snapshots, 'With Quarry', quarryDownload(context));
  await images.checkUnchanged();
  const report: DemoReport = {
    isGenerated: images.isGenerated,
    snapshots: snapshots.map((snapshot) => {
      const { name, sizeBytes, dataBytes, isCompressed } = snapshot;
      return { name, sizeBytes, dataBytes, isCompressed, ...(cached.received.get(snapshot) ?? NOTHING) };
    }),
    imageBytes: sizeOf(snapshots),
    linkBytesPerSecond,
    withoutQuarry: direct.result,
    withQuarry: { ...cached.result, storeBytes: shelveBytes + cached.result.storeBytes },
    wrongBytes: direct.result.wrongBytes + cached.result.wrongBytes,
  };
  return { report, seeder: cloud.seeder };
}

/** 100 Mbit/s. */
const LINK_STEP_BYTES_PER_SECOND = 12.5e6;
const MAX_DIRECT_SECONDS = 60;

/** Returns 200 Mbit/s, or a higher rate if the link would otherwise need over a minute for the snapshots. */
function chooseLinkRate(snapshotBytes: number): number {
  const steps = Math.ceil(snapshotBytes / MAX_DIRECT_SECONDS / LINK_STEP_BYTES_PER_SECOND);
  return Math.max(2, steps) * LINK_STEP_BYTES_PER_SECOND;
}

/** Downloads the base image on every host, as booting an instance would. */
async function cacheBaseImage({ hosts, baseImageId, track, signal }: RunContext, base: DemoImage): Promise<void> {
  const received = new Map<DemoHost, number>();
  const downloads = hosts.map((host) =>
    host.gateway.download(baseImageId, '/dev/null', { signal, onProgress: (bytes) => received.set(host, bytes) }),
  );
  await track('Caching the base image', Promise.all(downloads), () => ({
    doneBytes: sumOf(received.values()) / hosts.length,
    totalBytes: base.sizeBytes,
  }));
}

/** Spreads the instances over the hosts and shelves them. Resolves to their snapshots in the same order. */
async function shelveAll(context: RunContext, disks: readonly DemoImage[]): Promise<readonly Snapshot[]> {
  const { hosts, baseImageId, track, signal } = context;
  const snapshots: Snapshot[] = [];
  const sent = new Map<DemoImage, number>();
  const shelveOn = async (target: DemoHost, index: number): Promise<void> => {
    const { gateway } = hosts[(index + 1) % HOSTS] as DemoHost;
    for (const [number, disk] of disks.entries()) {
      if (number % HOSTS !== index) continue;
      const id = await gateway.shelve(disk, baseImageId, { signal, onProgress: (bytes) => sent.set(disk, bytes) });
      snapshots[number] = { ...disk, target, id };
    }
  };
  await track('Shelving', Promise.all(hosts.map(shelveOn)), () => ({
    doneBytes: sumOf(sent.values()),
    totalBytes: sizeOf(disks),
  }));
  return snapshots;
}

/** Waits until the seeder has signed every snapshot. In a real cloud, signing finishes long before the unshelve. */
async function awaitReady({ seeder, track, signal }: RunContext, snapshots: readonly Snapshot[]): Promise<void> {
  let ready = 0;
  const limitMs = SIGNING.minLimitMs + sizeOf(snapshots) / SIGNING.minBytesPerMs;
  const polling = pollUntilSolved({ clock, signal }, { everyMs: SIGNING.everyMs, limitMs }, async () => {
    const { readiness } = await seeder.client.call(showStatus, {}, { signal });
    ready = readiness?.readySnapshots ?? 0;
    return ready === snapshots.length ? undefined : 'Timed out waiting for the seeder to sign all snapshots.';
  });
  await track('Signing', polling, () => `${ready} of ${counted(snapshots.length, 'snapshot')} ready`);
}

/** Downloads on all hosts concurrently while showing progress, then compares each file with its source. */
async function unshelveAll(
  context: RunContext,
  snapshots: readonly Snapshot[],
  title: string,
  download: Download,
): Promise<{ readonly result: DemoResult; readonly received: ReadonlyMap<Snapshot, Sources> }> {
  const { hosts, directory, storeBytes, track, trackHosts, signal } = context;
  const outputPathOf = ({ id }: Snapshot): string => join(directory, 'disks', id);
  const byHost = hosts.map((host) => snapshots.filter(({ target }) => target === host)).filter((own) => own.length > 0);
  const received = new Map<Snapshot, Sources>();
  const written = new Map<Snapshot, number>();
  const summarize = (): HostSummary[] =>
    byHost.map((own) => ({
      ...own.map((snapshot) => received.get(snapshot) ?? NOTHING).reduce(addSources),
      doneBytes: sumOf(own.map((snapshot) => written.get(snapshot) ?? 0)),
      totalBytes: sizeOf(own),
    }));
  const downloadEach = async (own: readonly Snapshot[]): Promise<void> => {
    for (const snapshot of own)
      await download(snapshot, outputPathOf(snapshot), (doneBytes, sources) => {
        written.set(snapshot, doneBytes);
        received.set(snapshot, sources);
      });
  };
  const bytesBefore = storeBytes();
  const seconds = await trackHosts(title, Promise.all(byHost.map(downloadEach)), summarize);
  const result = { seconds, storeBytes: storeBytes() - bytesBefore, hosts: summarize(), wrongBytes: 0 };

  const verified = { doneBytes: 0, totalBytes: sizeOf(snapshots) };
  const verifyEach = async (): Promise<void> => {
    for (const snapshot of snapshots) {
      result.wrongBytes += await countWrongBytes(snapshot.path, outputPathOf(snapshot), { signal });
      await rm(outputPathOf(snapshot));
      verified.doneBytes += snapshot.sizeBytes;
    }
  };
  await track('Verifying', verifyEach(), () => verified);
  return { result, received };
}

function directDownload({ glance, signal }: RunContext): Download {
  return ({ id }, file, onProgress) =>
    glance.download(id, file, { signal, onProgress: (store) => onProgress(store, { ...NOTHING, store }) });
}

function quarryDownload({ signal }: RunContext): Download {
  return async ({ id, target, sizeBytes }, file, onProgress) => {
    await target.gateway.download(id, file, { signal, onProgress: (doneBytes) => onProgress(doneBytes, NOTHING) });
    // A download appears in the node's list shortly after its last byte is sent, so poll for it.
    await pollUntilSolved({ clock, signal }, LISTING, async () => {
      const downloads = await target.node.client.call(listFetches, {}, { signal });
      const sources = downloads.find(({ image }) => image === id)?.bytesBySource;
      if (!sources) return `${target.node.name} did not report its completed download.`;
      onProgress(sizeBytes, { disk: sources.local, peers: sources.peer, store: sources.seeder + sources.origin });
      return undefined;
    });
  };
}

function sumOf(values: Iterable<number>): number {
  return [...values].reduce((sum, value) => sum + value, 0);
}

function sizeOf(images: readonly ImageSize[]): number {
  return sumOf(images.map(({ sizeBytes }) => sizeBytes));
}

function addSources(a: Sources, b: Sources): Sources {
  return { disk: a.disk + b.disk, peers: a.peers + b.peers, store: a.store + b.store };
}

/** Returns an upper bound on the demo's temporary files, which assumes that the snapshots share no data. */
function spaceFor({ base, snapshots }: ImageSet<ImageSize>): number {
  // Glance's file, a generated or decompressed file, and the caches of the seeder and of every host.
  const baseBytes = Math.max(base.sizeBytes, base.dataBytes) + (2 + HOSTS) * base.dataBytes;
  // Glance's file, the downloaded file, and the caches of the seeder and two hosts.
  return (
    baseBytes + sumOf(snapshots.map(({ sizeBytes, dataBytes }) => 2 * sizeBytes + 3 * Math.min(sizeBytes, dataBytes)))
  );
}

/**
 * Creates the working directory, in memory if enough is free. Otherwise all hosts share one disk, whose throughput
 * would limit them.
 * @throws LoadTestError STORM_IMPOSSIBLE_HERE
 */
async function makeDirectory(neededBytes: number): Promise<string> {
  const { TMPDIR } = process.env;
  const candidates = TMPDIR ? [resolve(TMPDIR)] : [...(freemem() > 2 * neededBytes ? ['/dev/shm'] : []), '/var/tmp'];
  let problem = '';
  for (const candidate of candidates) {
    try {
      const { bavail, bsize } = await statfs(candidate);
      if (bavail * bsize >= neededBytes) return await mkdtemp(join(candidate, 'quarry-demo-'));
      problem = `${candidate} has only ${formatBytes(bavail * bsize)} free`;
    } catch (error) {
      problem = `it cannot write to ${candidate} (${errorCode(error) ?? messageOf(error)})`;
    }
  }
  throw new LoadTestError(
    'STORM_IMPOSSIBLE_HERE',
    `The demo needs ${formatBytes(neededBytes)} of temporary space, but ${problem}. Set TMPDIR to another directory, or use fewer or smaller images.`,
  );
}
