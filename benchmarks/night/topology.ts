// A small cloud on one file system: Glance, a seeder, and compute hosts with prepared disks enabled.
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCa,
  createCluster,
  createFuseHost,
  createHost,
  nodeEnvironment,
  NovaCompute,
  pollUntilSolved,
  startGlanceSeeder,
  type GatewayNode,
  type Seeder,
} from '@quarry/rig';
import { systemClock, type Abortable } from '@quarry/runtime';
import type { Build } from '../installed-build.ts';
import { dataOf, qcow2Of, type Disk } from './disks.ts';
import { startGlance, TOKEN, type Glance, type GlanceSetup } from './glance.ts';
import { mountVolume, type VolumeOptions } from './volume.ts';

export interface Host {
  node(): GatewayNode;
  /** The host's process IDs, starting with the node daemon. */
  pids(): readonly number[];
  readonly nova: NovaCompute;
  /** The base image's base file. */
  readonly baseFile: string;
  /** Stops the host's processes and frees its disk space. */
  remove(): Promise<void>;
}

export interface Site {
  readonly root: string;
  readonly glance: Glance;
  readonly seeder: Seeder;
  readonly baseImage: string;
  /**
   * Starts a host. If `hasBaseFile` is true, Nova has already created the base file, as if before Quarry was installed.
   */
  startHost(name: string, options: { readonly hasBaseFile: boolean }): Promise<Host>;
}

interface SiteOptions extends VolumeOptions {
  readonly build: Build;
  /** Default: TLS and SHA-512. */
  readonly glanceSetup?: GlanceSetup;
  /** The base image's visibility in Glance. */
  readonly visibility: 'public' | 'private';
}

/**
 * The cache is large enough that nothing is evicted. The link rate determines how fast the second replica can be
 * transferred.
 */
const FLAGS = ['--cache-size=1TiB', '--min-free=0', '--link-rate=25Gbit/s'];

/** Polls until `findProblem` resolves to undefined. Rejects after an hour. */
export function waitFor(findProblem: () => Promise<string | undefined>, { signal }: Abortable): Promise<void> {
  return pollUntilSolved({ clock: systemClock, signal }, { everyMs: 250, limitMs: 3_600_000 }, findProblem);
}

/**
 * Starts the cloud, which requires root. Resolves once the seeder has the base image, and rejects if a process fails to
 * start.
 */
export async function startSite(base: Disk, options: SiteOptions): Promise<Site> {
  const { build, visibility, lifecycle, signal } = options;
  const directory = await mountVolume(options);
  // The `quarry fuse` mounts disappear with this private mount namespace.
  const mounts = await createFuseHost();
  lifecycle.onClose('the mounts', () => mounts.close());
  // The published results were measured with the node's allocator settings in every process.
  const cluster = await createCluster({ ...build, variables: nodeEnvironment, directory });
  lifecycle.onClose('the daemons', () => cluster.stop());
  const ca = createCa('night');
  const caFile = join(cluster.root, 'ca.pem');
  await writeFile(caFile, ca.pem);
  const trusting = ['--glance-ca-file', caFile];
  const glance = await startGlance(ca, cluster.root, lifecycle, options.glanceSetup);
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

  const startHost: Site['startHost'] = async (name, { hasBaseFile }) => {
    const host = await createHost(cluster, name, {
      glanceUrl: url,
      flags: [...seeder.joining, ...FLAGS, ...trusting],
      writer: { novaUrl: `${url}/v2.1`, flags: trusting },
      mounts,
      hasFuse: true,
    });
    const nova = new NovaCompute(host.instances, mounts.prefix);
    const baseFile = nova.baseFileOf(baseImage);
    if (hasBaseFile) await writeFile(baseFile, dataOf(base));
    await host.start();
    return {
      node: () => host.node(),
      pids: () => [host.node().process.pid, host.writer().pid, host.files().pid()],
      nova,
      baseFile,
      async remove() {
        await host.node().kill();
        await host.stop();
        await rm(host.directory, { recursive: true });
      },
    };
  };
  return { root: cluster.root, glance, seeder, baseImage, startHost };
}
