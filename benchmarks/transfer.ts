// Measures the transfer of one image from a seeder to a file on another host, as a user experiences it: from running
// the command to the finished file, for the first image after both daemons start. The baseline is curl downloading the
// same file from nginx over TLS.
import { mkdir, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { createCluster, findCommand, findFreePort, runToEnd, type RunningProcess } from '@quarry/rig';
import { createLifecycle } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { interleaved, ratio, reportOf, resultsOf, rounded } from './bench.ts';
import type { Bench, BenchOptions, Candidate, Result, Sample } from './bench.ts';
import { checkSame, warm, writeRandomDisk } from './files.ts';
import { installedBuild, NO_RAW_IMAGES } from './installed-build.ts';
import { startNginx } from './nginx.ts';
import { runTimed } from './run-timed.ts';

const ours = 'quarry fetch';
const theirs = 'curl from nginx over TLS';

export const transfer: Bench = {
  about: 'the first image transfer from a seeder to a file after startup, compared with curl from nginx',
  parts: [],
  async run(options) {
    const root = join(options.directory, 'transfer');
    const image = join(root, 'images', 'image.raw');
    await mkdir(dirname(image), { recursive: true });
    const lifecycle = createLifecycle();
    try {
      options.notify('creating an image');
      await writeRandomDisk(image, options.sizeBytes, options.signal);
      const missing = ['nginx', 'curl', 'openssl'].filter((name) => findCommand(name) === undefined);
      const why = `not installed: ${missing.join(' and ')}; run benchmarks/install-peers.sh`;
      const candidates = [
        await quarry({ ...options, root, image }, lifecycle),
        ...(missing.length === 0 ? [await curl({ ...options, root, image }, lifecycle)] : []),
      ];
      const results = resultsOf(await interleaved(candidates, options), options.sizeBytes);
      return reportOf({
        results,
        ratios: comparedWithCurl(results),
        notRun: missing.length === 0 ? [] : [{ name: theirs, why }],
      });
    } finally {
      await lifecycle.close();
      await rm(root, { recursive: true, force: true });
    }
  },
};

interface Setup extends BenchOptions {
  readonly root: string;
  readonly image: string;
}

function comparedWithCurl([quarry, curl]: readonly Result[]): Record<string, number> {
  if (!quarry || !curl) return {};
  const cpu = (side: 'senderCpuSecondsPerGb' | 'receiverCpuSecondsPerGb'): number =>
    rounded((quarry[side] ?? Number.NaN) / (curl[side] ?? Number.NaN));
  return {
    'throughput vs. curl': ratio(quarry, curl),
    'sender CPU time vs. nginx': cpu('senderCpuSecondsPerGb'),
    'receiver CPU time vs. curl': cpu('receiverCpuSecondsPerGb'),
  };
}

/**
 * Starts both daemons afresh for each run. The seeder keeps its data directory, so it has already ingested the image.
 */
async function quarry({ root, image, signal }: Setup, lifecycle: Lifecycle): Promise<Candidate> {
  const build = await installedBuild({ directory: root, signal });
  const cluster = await createCluster({ ...build, root });
  lifecycle.onClose('the daemons', () => cluster.stop());
  const origin = ['--origin=directory', `--origin-path=${dirname(image)}`];
  const startSeeder = async () => (await cluster.startSeeder([basename(image)], [NO_RAW_IMAGES, ...origin])).process;
  await (await startSeeder()).stop();
  return {
    name: ours,
    async run() {
      const target = join(root, 'received');
      const seeder = await startSeeder();
      const node = await cluster.startNode('node', [NO_RAW_IMAGES, `--bootstrap=${seeder.address}`]);
      const fetch = [process.execPath, build.script, 'fetch', basename(image), target, `--data=${node.directory}`];
      const sample = await measured({ image, signal }, target, fetch, { sender: seeder, receiver: node.process });
      await node.process.stop();
      await seeder.stop();
      for (const path of [target, node.directory]) await rm(path, { recursive: true });
      return sample;
    },
  };
}

async function curl({ root, image, signal }: Setup, lifecycle: Lifecycle): Promise<Candidate> {
  const [certificate, key] = [join(root, 'certificate.pem'), join(root, 'key.pem')];
  const makeKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', key];
  const names = ['-subj', '/CN=localhost', '-addext', 'subjectAltName=IP:127.0.0.1', '-days', '2'];
  await runToEnd(['openssl', 'req', '-x509', ...makeKey, ...names, '-out', certificate], { signal });
  const port = await findFreePort();
  const nginx = await startNginx(findCommand('nginx') ?? 'nginx', {
    directory: join(root, 'nginx'),
    root: dirname(image),
    host: '127.0.0.1',
    port,
    tls: [`ssl_certificate ${certificate};`, `ssl_certificate_key ${key};`],
    signal,
  });
  lifecycle.onClose('nginx', () => nginx.stop());
  const url = `https://127.0.0.1:${port}/${basename(image)}`;
  return {
    name: theirs,
    async run() {
      const target = join(root, 'received');
      const get = ['curl', '--fail', '--silent', '--show-error', '--cacert', certificate, '-o', target, url];
      const sample = await measured({ image, signal }, target, get, { sender: nginx });
      await rm(target);
      return sample;
    },
  };
}

/** Measures the command's wall time, and the CPU time of all processes involved in the transfer. */
async function measured(
  { image, signal }: Pick<Setup, 'image' | 'signal'>,
  target: string,
  command: readonly string[],
  { sender, receiver }: { readonly sender: RunningProcess; readonly receiver?: RunningProcess },
): Promise<Sample> {
  await warm(image, signal);
  const usages = async (): Promise<readonly [sender: number, receiver: number]> => [
    (await sender.usage()).cpuSeconds,
    (await receiver?.usage())?.cpuSeconds ?? 0,
  ];
  const before = await usages();
  const { seconds, cpuSeconds } = await runTimed('"$@" >/dev/null', command, { signal });
  const after = await usages();
  await checkSame(image, target, signal);
  return {
    seconds,
    cpuSeconds: cpuSeconds + after[1] - before[1],
    senderCpuSeconds: after[0] - before[0],
  };
}
