import { randomUUID } from 'node:crypto';
import { mkdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { showPins } from '@quarry/daemon';
import { startNovaApi, type NovaApiChanges } from '../nova/start-nova-api.ts';
import { createCluster, type Cluster, type ClusterOptions } from '../quarry/cluster.ts';
import { startHost, type ComputeHost, type HostOptions } from '../quarry/compute-host.ts';
import { createFuseHost, type FuseHost } from '../quarry/fuse-host.ts';
import { startGlanceSeeder, type Seeder, type SeederOptions } from '../quarry/glance-seeder.ts';
import { runToEnd } from '../system/processes.ts';
import { readAccessLog, readsOfImageData, type LoggedRequest } from './access-log.ts';
import { createGlanceClient } from './glance-client.ts';
import { convertDisk, readDiskBytes, type DiskFormat } from './guest-disks.ts';
import type { Identity } from './keystone-client.ts';
import { startNovaClient, type NovaClient, type NovaImages, type UnshelvedDisk } from './nova-client.ts';
import { startCloud, type Cloud } from './start-cloud.ts';
import { startGlance, type Glance } from './start-glance.ts';

export interface SiteOptions extends ClusterOptions {
  /** Glance validates tokens. The tenant is then Alice, and the administrator is Nova's service user. */
  readonly hasKeystone?: boolean;
  /** Runs Nova in a mount namespace, and `quarry fuse` on each host that has a disk writer. Requires root. */
  readonly hasFuse?: boolean;
  /** The service token that Nova sends with the tenant's requests. */
  readonly serviceToken?: string;
}

/** A cluster beside a real Glance, Nova's own image code and a stand-in for the Nova API. It starts without daemons. */
export interface Site extends AsyncDisposable {
  readonly cluster: Cluster;
  /** The cluster's root, for any files. */
  readonly root: string;
  readonly glance: Glance;
  readonly nova: NovaClient;
  readonly novaUrl: string;
  readonly apiChanges: NovaApiChanges;
  /** Owns the instances. */
  readonly tenant: Identity;
  readonly mounts: FuseHost | undefined;
  /** Starts a seeder that joins the earlier ones, with the administrator's token. */
  startSeeder(options?: SeederOptions & { readonly glanceUrl?: string }): Promise<Seeder>;
  /** Starts a host that joins the seeders that were started so far. */
  startHost(name: string, options?: SiteHostOptions): Promise<SiteHost>;
  /** Creates a host without Quarry, whose Nova uses `endpoint`. Default: Glance. */
  createStockHost(endpoint?: string): Promise<NovaHost>;
  novaOn(host: NovaHost, acting?: Acting): NovaImages;
  /** Uploads a disk directly to Glance. By default the image is a qcow2 file of the administrator, for all projects. */
  publish(disk: string, options?: PublishOptions): Promise<SiteImage>;
  /** Creates a new instance's root disk, and resolves to its path. */
  boot(host: NovaHost, image: Named, acting?: Acting): Promise<string>;
  /** Uploads a disk as Nova does. The Nova API reports the instance as being shelved until it is unshelved. */
  shelve(host: NovaHost, disk: string, base: Named, options?: ShelveOptions): Promise<SiteSnapshot>;
  /** Makes the Nova API report the instance as being unshelved from this snapshot. `unshelve` does that too. */
  markUnshelving(snapshot: Pick<SiteSnapshot, 'id' | 'instance'>): void;
  /** Creates the root disk, and rejects if it differs from the shelved one. The snapshot stays in Glance. */
  unshelve(host: NovaHost, snapshot: SiteSnapshot, options?: UnshelveOptions): Promise<UnshelvedDisk>;
  /** Returns the requests in which Glance has sent data of these images. */
  listStoreReads(...images: readonly Named[]): Promise<LoggedRequest[]>;
  countStoreBytes(...images: readonly Named[]): Promise<number>;
  stop(): Promise<void>;
}

export interface KeystoneSite extends Site {
  readonly cloud: Cloud;
}

export interface SiteHostOptions extends Partial<Omit<HostOptions, 'mounts'>> {
  /** False for a host with only a gateway. By default it also has a disk writer that prepares disks. */
  readonly hasWriter?: boolean;
}

/** A compute host, with or without Quarry. */
export interface NovaHost {
  readonly instances: string;
  /** `url` is Nova's Glance endpoint. */
  node(): { readonly url: string };
}

export interface SiteHost extends ComputeHost {
  deleteInstance(instance: string): Promise<void>;
  countCompleteReplicas(): Promise<number>;
}

interface Named {
  readonly id: string;
}

interface Acting {
  /** Default: the site's tenant. */
  readonly as?: Identity;
  /** Default: the site's Nova. */
  readonly nova?: NovaClient;
}

export interface SiteImage extends Named {
  /** The file that was uploaded. */
  readonly path: string;
  readonly imageBytes: number;
}

export interface SiteSnapshot extends SiteImage {
  readonly instance: string;
  /** The `base_image_ref` property. */
  readonly base: string;
}

export interface PublishOptions extends Pick<Acting, 'as'> {
  readonly format?: DiskFormat;
  /** Default: `community`. */
  readonly visibility?: 'public' | 'community' | 'shared' | 'private';
  /** Additional attributes and properties, with Glance's field names. */
  readonly more?: Readonly<Record<string, string>>;
}

export interface ShelveOptions extends Acting {
  readonly format?: DiskFormat;
  readonly name?: string;
  readonly instance?: string;
  /** The `base_image_ref` property, if it is not the image that the Nova API reports. */
  readonly baseImageRef?: string;
}

export interface UnshelveOptions extends Acting {
  /** The flavor's disk size. Default: the snapshot's virtual size. */
  readonly diskBytes?: number;
  /** Bypasses the page cache when comparing the disks. */
  readonly comparesOnDevice?: boolean;
}

export function startSite(options: SiteOptions & { readonly hasKeystone: true }): Promise<KeystoneSite>;
export function startSite(options?: SiteOptions): Promise<Site>;
export async function startSite(options: SiteOptions = {}): Promise<Site> {
  const cluster = await createCluster(options);
  try {
    return await createSite(cluster, options);
  } catch (error) {
    await cluster.stop();
    throw error;
  }
}

async function createSite(cluster: Cluster, { hasKeystone, hasFuse, serviceToken }: SiteOptions): Promise<Site> {
  const { root, lifecycle } = cluster;
  const owned = <Service extends { stop(): Promise<void> }>(service: Service): Service => {
    lifecycle.onClose('a service', () => service.stop());
    return service;
  };
  const mounts = hasFuse ? await createFuseHost() : undefined;
  lifecycle.onClose('the mounts', () => mounts?.close());
  const prefix = mounts?.prefix ?? [];
  const shelving = new Map<string, string>();
  const unshelving = new Map<string, string>();
  const apiChanges: NovaApiChanges = { shelving };
  const [services, nova, api] = await Promise.all([
    (hasKeystone ? startCloud({ dir: root }) : startOpenGlance(root)).then(owned),
    startNovaClient(root, {}, prefix).then(owned),
    startNovaApi((instance) => unshelving.get(instance), apiChanges).then(owned),
  ]);
  const { glance, nova: admin } = services;
  const tenant = { ...services.alice, serviceToken };
  /** Keyed by name, because a seeder can be reinstalled. */
  const seeders = new Map<string, Seeder>();
  const joining = (): string[] => [...seeders.values()].flatMap((seeder) => seeder.joining);
  const createFile = async (disk: string, format: DiskFormat) => {
    const path = join(root, randomUUID());
    await convertDisk(disk, format, path);
    return { path, imageBytes: (await stat(path)).size };
  };

  const site: Site = {
    ...(hasKeystone && { cloud: services }),
    cluster,
    root,
    glance,
    nova,
    novaUrl: api.url,
    apiChanges,
    tenant,
    mounts,
    async startSeeder({ glanceUrl = glance.url, name = 'seeder', flags = [], ...options } = {}) {
      seeders.delete(name);
      const own = { token: admin.token, ...options, name, flags: [...joining(), ...flags] };
      const seeder = await startGlanceSeeder(cluster, glanceUrl, own);
      seeders.set(name, seeder);
      return seeder;
    },
    async startHost(name, { hasWriter = true, flags = [], ...options } = {}) {
      const writer = { novaUrl: api.url };
      const usual = { glanceUrl: glance.url, ...(hasWriter && { writer, mounts, hasFuse: mounts !== undefined }) };
      return extend(await startHost(cluster, name, { ...usual, ...options, flags: [...joining(), ...flags] }));
    },
    async createStockHost(url = glance.url) {
      const instances = join(root, `stock-${randomUUID()}`);
      await mkdir(join(instances, '_base'), { recursive: true });
      return { instances, node: () => ({ url }) };
    },
    novaOn: (host, { as = tenant, nova: client = nova } = {}) =>
      client.at(host.node().url, as, { DEFAULT: { instances_path: host.instances } }),
    async publish(disk, { format = 'qcow2', visibility = 'community', as = admin, more } = {}) {
      const file = await createFile(disk, format);
      const image = { name: 'linux', diskFormat: diskFormatOf(format), path: file.path, more: { visibility, ...more } };
      return { ...file, id: (await createGlanceClient(glance.url, as.token).createImage(image)).id };
    },
    boot: (host, { id }, acting) => site.novaOn(host, acting).spawnDisk({ instance: randomUUID(), image: id }),
    async shelve(host, disk, { id: image }, options = {}) {
      const { format = 'qcow2', name = 'web-shelved', instance = randomUUID(), baseImageRef: base = image } = options;
      const file = await createFile(disk, format);
      shelving.set(instance, image);
      const upload = { path: file.path, base, instance, name, format: diskFormatOf(format) };
      return { ...file, id: await site.novaOn(host, options).shelve(upload), instance, base };
    },
    markUnshelving({ id, instance }) {
      shelving.delete(instance);
      unshelving.set(instance, id);
    },
    async unshelve(host, snapshot, options = {}) {
      const { id, instance, base, path } = snapshot;
      const diskBytes = options.diskBytes ?? (await readDiskBytes(path));
      site.markUnshelving(snapshot);
      const disk = await site.novaOn(host, options).unshelveDisk({ instance, snapshot: id, base, diskBytes });
      const cache = options.comparesOnDevice ? ['-T', 'none'] : [];
      await runToEnd(['qemu-img', 'compare', ...cache, '-f', 'qcow2', disk.path, path], { prefix });
      return disk;
    },
    async listStoreReads(...images) {
      const requests = await readAccessLog(glance);
      return images.flatMap(({ id }) => readsOfImageData(requests, id));
    },
    countStoreBytes: async (...images) =>
      (await site.listStoreReads(...images)).reduce((sum, { responseBytes }) => sum + responseBytes, 0),
    stop: cluster.stop,
    [Symbol.asyncDispose]: cluster.stop,
  };
  return site;
}

/** Without Keystone, Glance accepts any token and treats it as an administrator's. */
async function startOpenGlance(root: string): Promise<Pick<Cloud, 'glance' | 'alice' | 'nova' | 'stop'>> {
  const glance = await startGlance({ dir: join(root, 'glance') });
  const anyone = { userId: 'user', projectId: 'project', token: randomUUID() };
  return { glance, alice: anyone, nova: anyone, stop: () => glance.stop() };
}

function diskFormatOf(format: DiskFormat): 'raw' | 'qcow2' {
  return format === 'raw' ? 'raw' : 'qcow2';
}

function extend(host: ComputeHost): SiteHost {
  return {
    ...host,
    deleteInstance: (instance) => rm(join(host.instances, instance), { recursive: true, maxRetries: 3 }),
    async countCompleteReplicas() {
      const { id, client } = host.node();
      const replicas = (await client.call(showPins)).pins.filter((pin) => pin.host === id && pin.owner === 'shelve');
      return replicas.filter(({ state, reason }) => state === 'complete' && reason === '').length;
    },
  };
}
