// A small cloud on one file system: Glance, a seeder, and compute hosts with prepared disks enabled.
import { mkdir, readFile, rm, rmdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  basePathOf,
  createCa,
  createCluster,
  pollUntilSolved,
  runToEnd,
  startGatewayNode,
  startGlanceSeeder,
  startProcess,
  startWriter,
  type GatewayNode,
  type Seeder,
} from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { dataOf, qcow2Of, type Disk } from './disks.ts';
import { startGlance, TOKEN, type Glance, type GlanceSetup } from './glance.ts';

export interface Host {
  node(): GatewayNode;
  /** The host's process IDs, starting with the node daemon. */
  pids(): readonly number[];
  /** Nova's `instances_path`, and the base image's base file in it. */
  readonly instances: string;
  readonly baseFile: string;
  /** Stops the host's processes and frees its disk space. */
  remove(): Promise<void>;
}

export interface Site {
  readonly root: string;
  readonly glance: Glance;
  readonly seeder: Seeder;
  readonly baseImage: string;
  /** Arguments to prepend to a command that needs to see the lazy files. */
  readonly prefix: readonly string[];
  /**
   * Starts a host. If `hasBaseFile` is true, Nova has already created the base file, as if before Quarry was installed.
   */
  startHost(name: string, options: { readonly hasBaseFile: boolean }): Promise<Host>;
}

interface SiteOptions extends Abortable {
  /** The Node.js arguments that run Quarry. */
  readonly command: readonly string[];
  readonly directory: string;
  readonly fileSystem: keyof typeof MKFS;
  /** An empty block device for the file system. Default: a loop device on a file in `directory`. */
  readonly device?: string | undefined;
  /** Default: TLS and SHA-512. */
  readonly glanceSetup?: GlanceSetup;
  /** The base image's visibility in Glance. */
  readonly visibility: 'public' | 'private';
  /** Closing it stops the processes and deletes their files. */
  readonly lifecycle: Lifecycle;
}

export const MKFS = {
  xfs: ['mkfs.xfs', '-q', '-K', '-l', 'size=64m'],
  ext4: ['mkfs.ext4', '-q', '-T', 'largefile4', '-J', 'size=64', '-E', 'nodiscard,lazy_journal_init=1'],
} as const;

/**
 * The cache is large enough that nothing is evicted. The link rate determines how fast the second replica can be
 * transferred.
 */
const FLAGS = ['--cache-size=1TiB', '--min-free=0', '--link-rate=25Gbit/s'];

/** Polls until `findProblem` resolves to undefined. Rejects after an hour. */
export function waitFor(findProblem: () => Promise<string | undefined>, { signal }: Abortable): Promise<void> {
  return pollUntilSolved({ clock: systemClock, signal }, { everyMs: 250, limitMs: 3_600_000 }, findProblem);
}

/** Creates and mounts the file system, with discard enabled so that freed blocks are released. */
export async function mountVolume({
  directory,
  fileSystem,
  device,
  lifecycle,
  signal,
}: Pick<SiteOptions, 'directory' | 'fileSystem' | 'device' | 'lifecycle' | 'signal'>): Promise<string> {
  const [root, volume] = [join(directory, fileSystem), device ?? join(directory, 'volume')];
  await mkdir(root, { recursive: true });
  if (!device) await runToEnd(['truncate', '--size=500G', volume], { signal });
  await runToEnd([...MKFS[fileSystem], volume], { signal });
  await runToEnd(['mount', '-o', device ? 'discard' : 'loop,discard', volume, root]);
  lifecycle.onClose('the volume', async () => {
    await runToEnd(['umount', '--lazy', root]);
    // This also detaches the copies of the mount in other mount namespaces, which would keep the device busy.
    await rmdir(root);
  });
  if (device) return root;
  const { stdout: loop } = await runToEnd(['findmnt', '-no', 'SOURCE', root]);
  await runToEnd(['losetup', '--direct-io=on', loop.trim()]).catch(() => {}); // data is just cached twice
  await rm(volume);
  return root;
}

/**
 * Starts the cloud, which requires root. Resolves once the seeder has the base image, and rejects if a process fails to
 * start.
 */
export async function startSite(base: Disk, options: SiteOptions): Promise<Site> {
  const { command, visibility, lifecycle, signal } = options;
  const cluster = await createCluster({ command, directory: await mountVolume(options) });
  lifecycle.onClose('the daemons', () => cluster.stop());
  const ca = createCa('night');
  const caFile = join(cluster.root, 'ca.pem');
  await writeFile(caFile, ca.pem);
  const trusting = ['--glance-ca-file', caFile];
  const glance = await startGlance(ca, lifecycle, options.glanceSetup);
  const { url } = glance;
  const { id: baseImage } = await glance.add(qcow2Of(base), { name: 'base', visibility, owner: 'operator' });
  const seeder = await startGlanceSeeder(cluster, url, {
    token: TOKEN,
    flags: [...FLAGS, ...trusting, '--watch', '1m'],
  });
  // A seeder reads a private image only on request.
  if (visibility === 'private') await seeder.seed(baseImage, { getsRawImage: false });
  await waitFor(
    async () =>
      (await seeder.hasRawImage(baseImage)) ? undefined : "the seeder has not created the base image's raw image",
    { signal },
  );

  // Use a private mount namespace, so that the `quarry fuse` mounts disappear with it.
  const namespace = startProcess('unshare', ['unshare', '--mount', 'sh', '-c', 'echo ready; exec cat'], { signal });
  lifecycle.onClose('the mounts', () => namespace.stop());
  await namespace.findLine((line) => line === 'ready', { signal });
  const prefix = ['nsenter', `--mount=/proc/${namespace.pid}/ns/mnt`];

  const startHost: Site['startHost'] = async (name, { hasBaseFile }) => {
    const instances = join(cluster.root, `${name}-instances`);
    const socket = join(cluster.root, `${name}.sock`);
    const baseFile = basePathOf(instances, baseImage);
    await mkdir(join(instances, '_base'), { recursive: true });
    if (hasBaseFile) await writeFile(baseFile, dataOf(base));
    const writerOptions = { socket, instances, novaUrl: `${url}/v2.1`, flags: trusting, prefix, signal };
    const writer = await startWriter(writerOptions, command);
    lifecycle.onClose('the disk writer', () => writer.stop());
    const flags = [...seeder.joining, ...FLAGS, ...trusting, ...writer.nodeFlags];
    const node = await startGatewayNode(cluster, name, url, flags);
    const args = ['fuse', '--data', node.directory, '--unshelve-instances', instances];
    const files = startProcess('fuse', [process.execPath, ...command, ...args], { prefix, signal });
    lifecycle.onClose('fuse', () => files.stop());
    const findProblem = async (): Promise<string | undefined> => {
      const mounts = await readFile(`/proc/${namespace.pid}/mounts`, 'utf8');
      return mounts.includes(`/${name}-instances/`) ? undefined : 'the FUSE server has not started';
    };
    await Promise.race([waitFor(findProblem, { signal }), writer.fails, files.fails]);
    return {
      node: () => node,
      pids: () => [node.process.pid, writer.pid, files.pid],
      instances,
      baseFile,
      async remove() {
        await Promise.all([node.kill(), writer.stop(), files.stop()]);
        await rm(node.directory, { recursive: true });
      },
    };
  };
  return { root: cluster.root, glance, seeder, baseImage, prefix, startHost };
}
