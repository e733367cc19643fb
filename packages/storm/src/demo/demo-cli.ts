import { once } from 'node:events';
import { createReadStream, createWriteStream } from 'node:fs';
import { mkdir, mkdtemp, rm, statfs, writeFile } from 'node:fs/promises';
import { createServer, get } from 'node:http';
import type { IncomingMessage, Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { availableParallelism, freemem, loadavg } from 'node:os';
import { basename, join, resolve } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { createTerminal, fetchImage, showStatus } from '@quarry/daemon';
import { createLifecycle, formatBytes, parseBytes, parseRate, systemClock } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { exitCodes, reportError, runProgram } from '@quarry/scenario';
import { Command } from 'commander';
import type { HostSources } from '../contestant.ts';
import { StormError } from '../storm-error.ts';
import { findFreePort } from '../toolkit/free-port.ts';
import { countWrongBytes, makeImages } from '../toolkit/images.ts';
import type { MadeImage } from '../toolkit/images.ts';
import { nodeCommand, runToEnd } from '../toolkit/processes.ts';
import { createShapedLink } from '../toolkit/shaped-link.ts';
import type { ShapedLink } from '../toolkit/shaped-link.ts';
import { startDaemon } from '../toolkit/start-daemon.ts';
import type { RunningDaemon } from '../toolkit/start-daemon.ts';
import { pollUntilSolved } from '../toolkit/timeouts.ts';
import { createDemoDisplay, demoText } from './demo-report.ts';
import type { DemoDisplay, DemoReport, HostSummary, DemoResult, StormSummary } from './demo-report.ts';

interface DemoFlags {
  readonly size: string;
  readonly link: string;
  readonly json?: string;
}

/** `npm run demo`. `script` is the `quarry` program to show. */
export async function demoCli(words: readonly string[], script: string): Promise<void> {
  const terminal = createTerminal({ out: process.stdout, err: process.stderr }, systemClock, { isJson: false });
  const program = new Command('npm run demo --')
    .description('Shows what Quarry saves: 3 hosts read 9 images, without and with it.')
    .option('--size <size>', 'data in each image, up to 1GiB', '60MiB')
    .option('--link <rate>', 'speed of the link to the store', '300Mbit/s')
    .option('--json <file>', 'also write the results to this file')
    .allowExcessArguments(false)
    .exitOverride();
  await runProgram(async (signal) => {
    try {
      const { size, link, json } = program.parse(words, { from: 'user' }).opts<DemoFlags>();
      const report = await runDemo(createDemoDisplay(terminal), {
        script,
        baseBytes: between('--size', size, parseBytes(size), 2 ** 20, 2 ** 30),
        linkBytesPerSecond: between('--link', link, parseRate(link), 1e5, 1e10),
        signal,
      });
      if (json !== undefined) await writeFile(resolve(json), `${JSON.stringify(report, null, 2)}\n`);
      terminal.result(report, demoText);
      if (report.wrongBytes === 0) return exitCodes.ok.code;
      terminal.note('A host received wrong data. This is a bug in Quarry: please report it.');
      return exitCodes.broken.code;
    } catch (error) {
      return reportError('demo', error, { err: process.stderr, signal }, ['STORM_PART_FAILED']);
    }
  });
}

function between(flag: string, text: string, value: number | undefined, least: number, most: number): number {
  if (value !== undefined && value >= least && value <= most) return value;
  throw new StormError(
    'STORM_BAD_ARGUMENT',
    `${flag} cannot be ${JSON.stringify(text)}. Run "npm run demo -- --help".`,
  );
}

interface DemoOptions {
  /** The `quarry` program. */
  readonly script: string;
  /** Data of the image that all virtual machines were made from. */
  readonly baseBytes: number;
  readonly linkBytesPerSecond: number;
  readonly signal: AbortSignal;
}

const HOSTS = 3;
const IMAGES_PER_HOST = 3;
const MEET_WITHIN_MS = 120_000;
const REDRAW_MS = 200;
/** Space for the images, their copies and the stores of the nodes, as a multiple of one image. */
const ROOM = 25;

interface Stage extends DemoDisplay, DemoOptions {
  readonly clock: Clock;
  readonly root: string;
  readonly images: readonly MadeImage[];
  readonly link: ShapedLink;
  readonly keyFile: string;
}

type StartDaemon = (name: string, words: readonly string[]) => Promise<RunningDaemon>;

/** Downloads one image into a file and reports what it received so far. */
type Download = (image: MadeImage, host: number, onReceived: (received: HostSummary) => void) => Promise<void>;

/**
 * Several hosts start virtual machines from different snapshots at the same time: first each host reads them from the
 * store, then Quarry brings them. Store and nodes are on this machine, with a link of limited speed between
 * them. Removes all its files.
 * @throws StormError
 */
async function runDemo(display: DemoDisplay, options: DemoOptions): Promise<DemoReport> {
  const { note } = display;
  const clock = systemClock;
  const { script, baseBytes, linkBytesPerSecond, signal } = options;
  const root = await makeDirectory(baseBytes * ROOM);
  const lifecycle = createLifecycle();
  lifecycle.onClose('the files', () => rm(root, { recursive: true, force: true, maxRetries: 3 }));
  try {
    if ((loadavg()[0] ?? 0) > availableParallelism())
      note('This machine is busy, so the demo takes longer than a real cluster.');
    note(`Making a disk image and ${HOSTS * IMAGES_PER_HOST} different snapshots of it …`);
    const store = join(root, 'store');
    const made = await makeImages({ dir: store, seed: 1, baseBytes, snapshots: HOSTS * IMAGES_PER_HOST, signal });
    const server = await serveFiles(store);
    lifecycle.onClose('the store', () => void server.close());
    const ports = [portOf(server), await findFreePort(), await findFreePort()];
    const link = await createShapedLink({ clock }, { rateBytesPerSecond: linkBytesPerSecond, targets: ports });
    lifecycle.onClose('the link', () => link.close());
    const keyFile = join(root, 'cluster.key');
    await runToEnd(nodeCommand(script, 'key', keyFile), { signal });
    const stage: Stage = { ...display, clock, ...options, root, images: made.slice(1), link, keyFile };

    const withoutQuarry = await runStorm(stage, 'Without Quarry', directDownload(stage));
    await rm(join(root, 'images'), { recursive: true });
    const { result: withQuarry, wrongBytes } = await runWithQuarry(stage, ports.slice(1));
    return {
      hosts: HOSTS,
      images: stage.images.length,
      imageBytes: stage.images.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0),
      linkBytesPerSecond,
      withoutQuarry,
      withQuarry,
      wrongBytes,
    };
  } finally {
    await lifecycle.close();
  }
}

/** Plays the storm on new daemons with empty stores, compares the images with their originals, and removes both. */
async function runWithQuarry(
  stage: Stage,
  seederPorts: readonly number[],
): Promise<{ readonly result: DemoResult; readonly wrongBytes: number }> {
  const { root, link, script, keyFile, note, signal } = stage;
  const lifecycle = createLifecycle();
  const remove = (name: string) => () => rm(join(root, name), { recursive: true, force: true, maxRetries: 3 });
  lifecycle.onClose('the images', remove('images'));
  const start: StartDaemon = (name, words) => {
    const own = [`--data=${join(root, name)}`, `--cluster-key-file=${keyFile}`];
    const common = ['--log-level=warn', '--json', '--store-size=100GiB', '--min-free=0'];
    lifecycle.onClose(`the store of ${name}`, remove(name));
    return startDaemon(name, nodeCommand(script, ...words, ...own, ...common), {
      signal,
      onStart: (daemon) => lifecycle.onClose(name, () => daemon.kill()),
    });
  };
  try {
    const sentBytes = link.stats().downstreamBytes;
    note('Starting Quarry with empty caches, next to the store and on each host …');
    const hosts = await startCluster(stage, start, seederPorts);
    const result = await runStorm(stage, 'With Quarry', quarryDownload(stage, hosts));
    const storeBytes = link.stats().downstreamBytes - sentBytes;
    let wrongBytes = 0;
    for (const image of stage.images) wrongBytes += await countWrongBytes(image.path, copyOf(stage, image), { signal });
    return { result: { ...result, storeBytes }, wrongBytes };
  } finally {
    await lifecycle.close();
  }
}

/** All hosts download at the same time, each one image after the other. Shows them until the last one is complete. */
async function runStorm(stage: Stage, title: string, download: Download): Promise<DemoResult> {
  const { clock, images, link, show, signal } = stage;
  await mkdir(join(stage.root, 'images'));
  const received = images.map((): HostSummary => ({ disk: 0, peers: 0, store: 0 }));
  const sentBytes = link.stats().downstreamBytes;
  const startMs = clock.now();
  const hosts = Array.from({ length: HOSTS }, (_, host) => host);
  let isComplete = false;
  const summary = (): StormSummary => ({
    title,
    isComplete,
    seconds: (clock.now() - startMs) / 1000,
    hosts: hosts.map((host) => received.filter((_, i) => hostOf(i) === host).reduce(addSummaries)),
    hostBytes: images.slice(0, IMAGES_PER_HOST).reduce((sum, { sizeBytes }) => sum + sizeBytes, 0),
  });
  const downloadAll = async (host: number): Promise<void> => {
    for (const [i, image] of images.entries())
      if (hostOf(i) === host) await download(image, host, (now) => void (received[i] = now));
  };
  const all = Promise.all(hosts.map(downloadAll)).then(() => (isComplete = true));
  while (!isComplete) {
    show(summary());
    await Promise.race([all, clock.sleep(REDRAW_MS, { signal })]);
  }
  const last = summary();
  show(last);
  return { seconds: last.seconds, storeBytes: link.stats().downstreamBytes - sentBytes, hosts: last.hosts };
}

function hostOf(image: number): number {
  return Math.floor(image / IMAGES_PER_HOST);
}

function addSummaries(a: HostSummary, b: HostSummary): HostSummary {
  return { disk: a.disk + b.disk, peers: a.peers + b.peers, store: a.store + b.store };
}

function copyOf({ root }: Stage, { name }: MadeImage): string {
  return join(root, 'images', name);
}

/** What Nova does today: reads the whole image over HTTP and writes it to disk. */
function directDownload(stage: Stage): Download {
  return async (image, _host, onReceived) => {
    const request = get(`http://127.0.0.1:${stage.link.ports[0]}/${image.name}`, {
      agent: false,
      signal: stage.signal,
    });
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    let store = 0;
    response.on('data', (bytes: Buffer) => onReceived({ disk: 0, peers: 0, store: (store += bytes.length) }));
    await pipeline(response, createWriteStream(copyOf(stage, image), { flush: true }));
  };
}

function quarryDownload(stage: Stage, hosts: readonly RunningDaemon[]): Download {
  return async (image, host, onReceived) => {
    const daemon = hosts[host];
    if (!daemon) return;
    const report = await fetchImage(
      daemon.client,
      { image: image.name, destination: copyOf(stage, image) },
      {
        signal: stage.signal,
        onProgress({ doneBytes, bytesBySource }) {
          if (!bytesBySource) return;
          const { peer, seeder, origin } = bytesBySource;
          onReceived(summaryOf({ ...bytesBySource, local: doneBytes - peer - seeder - origin }));
        },
      },
    );
    onReceived(summaryOf(report.bytesBySource));
  };
}

function summaryOf({ local, peer, seeder, origin }: HostSources): HostSummary {
  return { disk: local, peers: peer, store: seeder + origin };
}

/** Starts a seeder behind the link and a node for each host. Resolves when each node knows all others. */
async function startCluster(
  stage: Stage,
  start: StartDaemon,
  seederPorts: readonly number[],
): Promise<readonly RunningDaemon[]> {
  const { link, root } = stage;
  const address = (port: number | undefined): string => `/ip4/127.0.0.1/tcp/${port}`;
  const seeder = await start('seeder', [
    'seed',
    join(root, 'store'),
    '--guest-views=false',
    `--link-rate=${stage.linkBytesPerSecond * 8}bit/s`,
    `--listen=${address(seederPorts[0])}`,
    `--announce=${address(link.ports[1])}`,
    `--bulk-listen=${address(seederPorts[1])}`,
    `--bulk-announce=${address(link.ports[2])}`,
  ]);
  await seeder.report('images');
  const seederAddress = `${address(link.ports[1])}/p2p/${seeder.nodeId}`;
  const words = ['node', `--listen=${address(0)}`, `--bootstrap=${seederAddress}`];
  const nodes = await Promise.all(Array.from({ length: HOSTS }, (_, i) => start(`host-${i + 1}`, words)));
  await pollUntilSolved(stage, { everyMs: 50, limitMs: MEET_WITHIN_MS }, async () => {
    const statuses = await Promise.all(nodes.map(({ client }) => client.call(showStatus)));
    return statuses.every(({ members }) => members > HOSTS) ? undefined : 'The nodes did not find each other.';
  });
  return nodes;
}

/**
 * All hosts would share one disk here, and its speed would limit them. So their files are in memory if there is enough
 * of it.
 * @throws StormError STORM_IMPOSSIBLE_HERE
 */
async function makeDirectory(neededBytes: number): Promise<string> {
  const { TMPDIR } = process.env;
  const candidates = TMPDIR ? [TMPDIR] : [...(freemem() > 2 * neededBytes ? ['/dev/shm'] : []), '/var/tmp'];
  for (const candidate of candidates) {
    const { bavail, bsize } = await statfs(candidate).catch(() => ({ bavail: 0, bsize: 0 }));
    if (bavail * bsize >= neededBytes) return await mkdtemp(join(candidate, 'quarry-demo-'));
  }
  const space = `${formatBytes(neededBytes)} of free space in ${candidates.at(-1)}`;
  throw new StormError('STORM_IMPOSSIBLE_HERE', `The demo needs ${space}. Set TMPDIR to a directory on another disk.`);
}

async function serveFiles(directory: string): Promise<Server> {
  const server = createServer((request, response) => {
    const file = createReadStream(join(directory, basename(request.url ?? '')), { highWaterMark: 2 ** 18 });
    pipeline(file, response).catch(() => response.destroy());
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

function portOf(server: Server): number {
  return (server.address() as AddressInfo).port;
}
