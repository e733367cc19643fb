// A real Glance behind a TLS proxy, nginx, a seeder, and a node with a gateway that has one image in its cache.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { listImages } from '@quarry/daemon';
import {
  createCa,
  createCluster,
  findCommand,
  findFreePort,
  pollUntilSolved,
  runToEnd,
  startHost,
  startTlsFront,
  type RunningProcess,
} from '@quarry/rig';
import { startGlance, type Glance } from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import type { BenchOptions } from '../bench.ts';
import { writeRandomDisk } from '../files.ts';
import { installedBuild, NO_RAW_IMAGES } from '../installed-build.ts';
import { startNginx } from '../nginx.ts';

type Server = RunningProcess & { readonly url: string };

export interface Site {
  readonly options: BenchOptions;
  readonly root: string;
  readonly image: string;
  /** The image's ID. It was uploaded through the node, and the seeder has signed it. */
  readonly imageId: string;
  readonly glance: Pick<Glance, 'url' | 'imagesDir'>;
  /** Serves the files in `root`. */
  readonly nginx: Server;
  readonly node: Server;
  readonly seeder: RunningProcess;
  /** Returns the command line of a `quarry` command for one of the daemons. */
  readonly quarry: (daemon: 'node' | 'seeder', ...args: readonly string[]) => readonly string[];
}

const SIGNATURE_POLL = { everyMs: 200, limitMs: 600_000 };

export async function startSite(options: BenchOptions, root: string, lifecycle: Lifecycle): Promise<Site> {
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
  const port = await findFreePort();
  const serving = { directory: join(root, 'nginx'), root, host: '127.0.0.1', port, signal };
  const nginx = await startNginx(findCommand('nginx') ?? 'nginx', serving);
  lifecycle.onClose('nginx', () => nginx.stop());

  const build = await installedBuild({ directory: root, signal });
  const cluster = await createCluster({ ...build, root });
  lifecycle.onClose('the daemons', () => cluster.stop());
  const limits = ['--link-rate=25Gbit/s', '--origin-rate=unlimited', '--min-free=0'];
  const common = [`--glance-ca-file=${caFile}`, NO_RAW_IMAGES, ...limits];
  const origin = ['--origin=glance', `--origin-url=${front.url}`];
  // Without `--single-group`, the seeder would refuse to prefetch a private image that no host has requested.
  const seeder = await cluster.startSeeder([], [...origin, '--single-group', ...common]);
  const gateway = `127.0.0.1:${await findFreePort()}`;
  const flags = [`--bootstrap=${seeder.address}`, ...common];
  const node = (await startHost(cluster, 'node', { glanceUrl: front.url, gateway, flags })).node();

  const imageId = await upload(node.url, image, signal);
  await pollUntilSolved({ clock: systemClock, signal }, SIGNATURE_POLL, async () => {
    const images = await node.client.call(listImages, {}, { signal });
    return images.some(({ isTrusted }) => isTrusted) ? undefined : 'the seeder has not signed the image';
  });
  const quarry: Site['quarry'] = (daemon, ...args) => [
    process.execPath,
    build.script,
    ...args,
    `--data=${join(root, daemon)}`,
  ];
  await runToEnd(quarry('seeder', 'hosts', 'approve', '--all', '--yes'), { signal });
  return {
    options,
    root,
    image,
    imageId,
    glance: { url: front.url, imagesDir: backend.imagesDir },
    nginx: { ...nginx, url: `http://127.0.0.1:${port}` },
    node: { ...node.process, url: node.url },
    seeder: seeder.process,
    quarry,
  };
}

export const CURL = ['curl', '--fail', '--silent', '--show-error'] as const;

export function fileUrl(url: string, id: string): string {
  return `${url}/v2/images/${id}/file`;
}

/** Creates an image in the `queued` state, ready for `PUT .../file`, and returns its ID. */
export async function createImage(url: string, signal: AbortSignal): Promise<string> {
  const record = JSON.stringify({ name: 'bench', disk_format: 'raw', container_format: 'bare' });
  const json = ['-H', 'Content-Type: application/json', '-d', record];
  const { stdout } = await runToEnd([...CURL, ...json, `${url}/v2/images`], { signal });
  return (JSON.parse(stdout) as { readonly id: string }).id;
}

export async function upload(url: string, image: string, signal: AbortSignal): Promise<string> {
  const id = await createImage(url, signal);
  await runToEnd([...CURL, '-T', image, '-H', 'Content-Type: application/octet-stream', fileUrl(url, id)], { signal });
  return id;
}

/** Deletes the image through the gateway, which also removes it from the caches. */
export async function deleteImage({ node, options: { signal } }: Site, id: string): Promise<void> {
  await runToEnd([...CURL, '-X', 'DELETE', `${node.url}/v2/images/${id}`], { signal });
}
