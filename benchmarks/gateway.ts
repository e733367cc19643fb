// Measures downloads and uploads through a node's gateway, interleaved with nginx and Glance itself as baselines.
// Glance is behind a TLS proxy, as in a real cloud.
import { mkdir, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createLifecycle, systemClock } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { findCommand, pollUntilSolved, runToEnd } from '@quarry/storm';
import type { RunningProcess } from '@quarry/storm';
import { listImages } from '../packages/daemon/src/control/control-api.ts';
import { findFreePort } from '../packages/storm/src/toolkit/free-port.ts';
import { isGlanceInstalled, startGlance } from '../test/glance/start-glance.ts';
import type { Glance } from '../test/glance/start-glance.ts';
import { createCa, startTlsFront } from '../test/setup/tls-front.ts';
import { interleaved, median, ratiosOf, reportOf, resultsOf } from './bench.ts';
import type { Bench, BenchOptions, Candidate, NotRun, Result, Sample } from './bench.ts';
import { checkSame, warmPages, writeRandomDisk } from './files.ts';
import { prepareQuarry, runTimed, startNginx } from './processes.ts';

const partNames = ['first-download', 'download', 'upload', 'first-byte'] as const;

const names = {
  first: 'download without a seeder',
  glance: 'download from Glance',
  warm: 'download of a cached image',
  nginx: 'download from nginx',
  upload: 'upload',
  uploadGlance: 'upload to Glance',
} as const;

/** Number of time-to-first-byte samples per round. */
const FIRST_BYTES = 9;
/** A server is considered idle once its CPU usage drops below this fraction of a core. */
const IDLE_SHARE = 0.1;
const IDLE_MS = 500;
const SIGNATURE_POLL = { everyMs: 200, limitMs: 600_000 };

export const gateway: Bench = {
  about: "downloads and uploads through a node's gateway, compared with nginx and Glance",
  parts: partNames,
  async run(options) {
    const why = whyNot();
    if (why) return reportOf({ results: [], ratios: {}, notRun: [why] });
    const root = join(options.directory, 'gateway');
    await mkdir(root, { recursive: true });
    const lifecycle = createLifecycle();
    try {
      return await measure(await prepare(options, root, lifecycle));
    } finally {
      await lifecycle.close();
      await rm(root, { recursive: true, force: true });
    }
  },
};

function whyNot(): NotRun | undefined {
  const missing = ['nginx', 'curl', 'openssl'].filter((name) => !findCommand(name));
  if (!isGlanceInstalled()) missing.push('glance-api', 'uwsgi-plugin-python3');
  if (missing.length === 0) return undefined;
  const why = `not installed: ${missing.join(' and ')}; run benchmarks/install-peers.sh and deploy/install-test-packages.sh`;
  return { name: 'gateway', why };
}

type Gateway = RunningProcess & { readonly url: string };

interface Setup {
  readonly options: BenchOptions;
  readonly root: string;
  readonly image: string;
  readonly glance: Pick<Glance, 'url' | 'imagesDir'>;
  readonly nginx: Gateway;
  /** Starts a node that has a gateway but no seeder. `name` is the name of its data directory. */
  readonly startNode: (name: string) => Promise<Gateway>;
  /** A node that has the image cached, because the image was uploaded through it and a seeder has signed it. */
  readonly node: Gateway;
  readonly imageId: string;
}

async function prepare(options: BenchOptions, root: string, lifecycle: Lifecycle): Promise<Setup> {
  const { sizeBytes, signal, notify } = options;
  notify('creating an image, and starting Glance, nginx, a seeder and a node with a gateway');
  const image = join(root, 'image.raw');
  await writeRandomDisk(image, sizeBytes, signal);
  const backend = await startGlance({ dir: join(root, 'glance'), signal });
  lifecycle.onClose('Glance', () => backend.stop());
  const ca = createCa('bench');
  const caFile = join(root, 'ca.pem');
  await writeFile(caFile, ca.pem);
  process.env.CURL_CA_BUNDLE = caFile;
  const front = await startTlsFront(backend.url, ca);
  lifecycle.onClose('the TLS proxy', () => front[Symbol.asyncDispose]());
  const glance = { url: front.url, imagesDir: backend.imagesDir };
  const trusting = `--glance-ca-file=${caFile}`;
  const port = await findFreePort();
  const nginx = await startNginx(findCommand('nginx') ?? 'nginx', {
    directory: join(root, 'nginx'),
    root,
    host: '127.0.0.1',
    port,
    signal,
  });
  lifecycle.onClose('nginx', () => nginx.stop());
  const quarry = await prepareQuarry(root, signal);
  const startNode = async (name: string, ...joining: string[]) => {
    const listen = `127.0.0.1:${await findFreePort()}`;
    const argv = [`--data=${join(root, name)}`, `--gateway=${listen}`, `--glance=${glance.url}`, trusting];
    return { ...(await quarry.start(['node', ...argv, ...joining])), url: `http://${listen}` };
  };
  const origin = ['--origin=glance', `--origin-url=${glance.url}`, trusting];
  const seeder = await quarry.start(['seed', `--data=${join(root, 'seeder')}`, '--drain=0s', ...origin]);
  lifecycle.onClose('the seeder', () => seeder.stop());
  const node = await startNode('node', `--bootstrap=${seeder.address}`);
  lifecycle.onClose('the node', () => node.stop());
  const imageId = await upload(node.url, image, signal);
  await pollUntilSolved({ clock: systemClock, signal }, SIGNATURE_POLL, async () => {
    const images = await node.client.call(listImages, {}, { signal });
    return images.some(({ isTrusted }) => isTrusted) ? undefined : 'the seeder has not signed the image';
  });
  return {
    options,
    root,
    image,
    glance,
    nginx: { ...nginx, url: `http://127.0.0.1:${port}` },
    startNode,
    node,
    imageId,
  };
}

async function measure(setup: Setup): ReturnType<Bench['run']> {
  const { only, sizeBytes } = setup.options;
  const isChosen = (part: (typeof partNames)[number]): boolean => only.length === 0 || only.includes(part);
  const isDownload = isChosen('download') || isChosen('first-download');
  const candidates = [
    ...(isChosen('first-download') ? [firstDownload(setup)] : []),
    ...(isDownload ? [glanceDownload(setup)] : []),
    ...(isChosen('download') ? warmDownloads(setup) : []),
    ...(isChosen('upload') ? await uploads(setup) : []),
  ];
  const results = resultsOf(await interleaved(candidates, setup.options), sizeBytes);
  const find = (name: string): Result | undefined => results.find((result) => result.name === name);
  const ratios = ratiosOf([
    ['download without a seeder vs. Glance', find(names.first), find(names.glance)],
    ['cached download vs. nginx', find(names.warm), find(names.nginx)],
    ['upload vs. Glance', find(names.upload), find(names.uploadGlance)],
  ]);
  const facts = isChosen('first-byte') ? await firstBytes(setup) : {};
  return reportOf({ results, ratios, notRun: [], facts });
}

/** Times a command, and also measures the CPU time that the server uses until it is idle again. */
async function timed(
  work: string,
  args: readonly string[],
  { server, signal }: { readonly server?: RunningProcess | undefined; readonly signal: AbortSignal },
): Promise<Sample> {
  const before = await server?.usage();
  const { seconds, cpuSeconds } = await runTimed(work, args, { signal });
  if (!server || !before) return { seconds, cpuSeconds };
  for (let last = await server.usage(); ;) {
    await systemClock.sleep(IDLE_MS, { signal });
    const now = await server.usage();
    if (now.cpuSeconds - last.cpuSeconds < (IDLE_SHARE * IDLE_MS) / 1000)
      return { seconds, cpuSeconds, senderCpuSeconds: now.cpuSeconds - before.cpuSeconds };
    last = now;
  }
}

async function download(
  { root, image, options: { signal } }: Setup,
  url: string,
  server?: RunningProcess,
): Promise<Sample> {
  const target = join(root, 'received');
  const get = 'curl --fail --silent --show-error -o "$1" "$2"';
  const sample = await timed(get, [target, url], { server, signal });
  await checkSame(image, target, signal);
  await rm(target);
  return sample;
}

/** Each run starts a fresh node that has no seeder, so the node reads from Glance. */
function firstDownload(setup: Setup): Candidate {
  const { root, image, imageId, startNode, glance, options } = setup;
  return {
    name: names.first,
    async run() {
      const node = await startNode('new-node');
      try {
        await warmPages(image, options.directory, options.signal, glance.imagesDir);
        return await download(setup, fileUrl(node.url, imageId), node);
      } finally {
        await node.stop();
        await rm(join(root, 'new-node'), { recursive: true, force: true });
      }
    },
  };
}

function glanceDownload(setup: Setup): Candidate {
  const { image, imageId, glance, options } = setup;
  return {
    name: names.glance,
    async run() {
      await warmPages(image, options.directory, options.signal, glance.imagesDir);
      return await download(setup, fileUrl(glance.url, imageId));
    },
  };
}

function warmDownloads(setup: Setup): readonly Candidate[] {
  const { root, image, imageId, node, nginx, options } = setup;
  return [
    {
      name: names.warm,
      async run() {
        await warmPages(image, options.directory, options.signal, join(root, 'node', 'cache'));
        return await download(setup, fileUrl(node.url, imageId), node);
      },
    },
    {
      name: names.nginx,
      async run() {
        await warmPages(image, options.directory, options.signal);
        return await download(setup, `${nginx.url}/image.raw`, nginx);
      },
    },
  ];
}

/**
 * Each uploaded image is deleted afterward, outside the timed section, so that the next upload is new to both the node
 * and Glance.
 */
async function uploads({ root, node, glance, options }: Setup): Promise<readonly Candidate[]> {
  const { directory, sizeBytes, signal } = options;
  const image = join(root, 'uploaded.raw');
  await writeRandomDisk(image, sizeBytes, signal);
  const to = (name: string, url: string, server: RunningProcess | undefined): Candidate => ({
    name,
    async run() {
      await warmPages(image, directory, signal);
      const id = await created(url, signal);
      const put = 'curl --fail --silent --show-error -T - -H "Content-Type: application/octet-stream" "$2" < "$1"';
      const sample = await timed(put, [image, fileUrl(url, id)], { server, signal });
      await checkSame(image, join(glance.imagesDir, id), signal);
      await call(node.url, 'DELETE', `/${id}`, [], signal);
      return sample;
    },
  });
  return [to(names.upload, node.url, node), to(names.uploadGlance, glance.url, undefined)];
}

/**
 * Measures the median time to first byte in milliseconds, through the gateway and for the two Glance requests that
 * authorize a read.
 */
async function firstBytes({ node, glance, imageId, image, options }: Setup): Promise<Readonly<Record<string, number>>> {
  const { signal, runs } = options;
  const { size } = await stat(image);
  const times = { gateway: [] as number[], show: [] as number[], probe: [] as number[], glance: [] as number[] };
  for (let i = 0; i < runs * FIRST_BYTES; i += 1) {
    times.show.push(await firstByteMs(`${glance.url}/v2/images/${imageId}`, [], signal));
    times.probe.push(await firstByteMs(fileUrl(glance.url, imageId), ['-H', `Range: bytes=${size}-`], signal));
    times.gateway.push(await firstByteMs(fileUrl(node.url, imageId), ['--range', '0-65535'], signal));
    times.glance.push(await firstByteMs(fileUrl(glance.url, imageId), ['--range', '0-65535'], signal));
  }
  const [whole, show, probe] = [median(times.gateway), median(times.show), median(times.probe)];
  return {
    'time to first byte through the gateway (ms)': whole,
    'time to first byte from Glance (ms)': median(times.glance),
    'gateway overhead beyond its two Glance requests (ms)': whole - show - probe,
  };
}

async function firstByteMs(url: string, args: readonly string[], signal: AbortSignal): Promise<number> {
  const { stdout } = await runToEnd(
    ['curl', '--silent', '--show-error', '-o', '/dev/null', '-w', '%{time_starttransfer}', ...args, url],
    { signal },
  );
  return Number(stdout) * 1000;
}

function fileUrl(url: string, id: string): string {
  return `${url}/v2/images/${id}/file`;
}

async function call(
  url: string,
  method: string,
  path: string,
  args: readonly string[],
  signal: AbortSignal,
): Promise<string> {
  const { stdout } = await runToEnd(
    ['curl', '--fail', '--silent', '--show-error', '-X', method, ...args, `${url}/v2/images${path}`],
    { signal },
  );
  return stdout;
}

/** Creates an image in the `queued` state, ready for `PUT .../file`, and returns its ID. */
async function created(url: string, signal: AbortSignal): Promise<string> {
  const record = JSON.stringify({ name: 'bench', disk_format: 'raw', container_format: 'bare' });
  const response = await call(url, 'POST', '', ['-H', 'Content-Type: application/json', '-d', record], signal);
  return (JSON.parse(response) as { readonly id: string }).id;
}

async function upload(url: string, image: string, signal: AbortSignal): Promise<string> {
  const id = await created(url, signal);
  await call(url, 'PUT', `/${id}/file`, ['-T', image, '-H', 'Content-Type: application/octet-stream'], signal);
  return id;
}
