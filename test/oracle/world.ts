// Tracks the real state of one sequence run and compares it with the model.
import { existsSync } from 'node:fs';
import { readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import type { Seeder } from '@quarry/rig';
import type { Cloud, Identity } from '@quarry/rig/openstack';
import { checkBase, checkQcow2, kindOf, pathInBase, readBackingFile, rememberChecks } from './disk-files.ts';
import type { Mounts } from './disk-files.ts';
import { emptyModel, itemOf } from './model.ts';
import type { Content, HostIndex, Image, Model } from './model.ts';
import type { Host, Hosts } from './start-hosts.ts';
import type { NovaCompute } from './start-nova-compute.ts';
import type { Server, ServersApi } from './start-servers-api.ts';

/** The services that are reused across sequences. */
export interface Site {
  readonly cloud: Cloud;
  readonly nova: NovaCompute;
  readonly api: ServersApi;
  readonly hosts: Hosts;
  /** Undefined when running without Quarry. */
  readonly seeder?: Seeder;
  /** Whether the seeder's cache is full, leaving no space for raw images that require conversion. */
  readonly isSeederFull?: boolean;
  readonly mounts: Mounts;
  /** Path for temporary files. */
  readonly scratch: string;
  /** Path of the file that Nova extracts a snapshot to. Defaults to `scratch`. */
  readonly snapshotPath?: string;
  /** Whether each unshelve first runs with stock Nova, for comparison. This needs disk space for a second disk. */
  readonly comparesUnshelves?: boolean;
}

/** The location of an instance's disk. This is not part of the model, because it depends on which attempts fail. */
export interface Placement {
  readonly host: HostIndex;
  /** ID of the image in `_base` that backs the disk. Undefined for a flattened disk. */
  readonly backing: string | undefined;
}

export class World {
  readonly site: Site;
  model: Model = emptyModel;
  /** Glance and Nova IDs, indexed like the model's images and instances. */
  readonly imageIds: string[] = [];
  readonly instanceIds: string[] = [];
  /** Contains only the instances that must currently have a disk. */
  readonly placements = new Map<number, Placement>();
  /** The host that each instance was most recently scheduled to. */
  readonly lastHosts = new Map<number, HostIndex>();
  /** The host that uploaded each snapshot that borrows packs from its base image, keyed by the snapshot's ID. */
  readonly borrowers = new Map<string, HostIndex>();
  /** The images whose properties the owner has edited, by index. */
  readonly edited = new Set<number>();
  readonly #isChecked = rememberChecks();

  constructor(site: Site) {
    this.site = site;
  }

  identityOf(owner: Image['owner']): Identity {
    return this.site.cloud[owner === 'operator' ? 'nova' : owner];
  }

  directoryOf(instance: number, host: HostIndex): string {
    return join(this.site.hosts[host].instancesPath, itemOf(this.instanceIds, instance));
  }

  /**
   * Saves an instance in Nova's database. Without `change`, the instance is in the model's idle state between steps.
   */
  save(instance: number, { instances }: Model, change: Partial<Server> = {}): Server {
    const { owner, image, flavorMib, state } = itemOf(instances, instance);
    const [id, baseImage] = [itemOf(this.instanceIds, instance), itemOf(this.imageIds, image)];
    const vmState = ({ active: 'active', shelved: 'shelved_offloaded', refused: 'error' } as const)[state];
    const { projectId } = this.identityOf(owner);
    const server = { id, projectId, image: baseImage, baseImage, flavorMib, vmState, taskState: null, ...change };
    this.site.api.servers.set(id, server);
    return server;
  }

  /** Sends a request under `/v2/images` as `owner`. A `Buffer` body is sent as image data. */
  async request(url: string, owner: Image['owner'], method: string, path: string, body?: object): Promise<string> {
    const json = method === 'PATCH' ? 'application/openstack-images-v2.1-json-patch' : 'application/json';
    const isData = body instanceof Buffer;
    const response = await fetch(`${url}/v2/images${path}`, {
      method,
      headers: {
        'x-auth-token': this.identityOf(owner).token,
        'content-type': isData ? 'application/octet-stream' : json,
      },
      ...(body && { body: isData ? new Uint8Array(body) : JSON.stringify(body) }),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} /v2/images${path}: ${response.status} ${text}`);
    return text;
  }

  /** Throws unless Glance has stored the snapshot as a qcow2 file with this content. */
  async checkSnapshot(id: string, content: Content): Promise<void> {
    await checkQcow2('the snapshot in Glance', join(this.site.cloud.glance.imagesDir, id), content, this.site);
  }

  /**
   * Compares the hosts' files with the model and throws at the first difference. Returns the number of lazy files read.
   */
  async check({ staysLazy = false, isChecked = this.#isChecked } = {}): Promise<number> {
    const { hosts, mounts, cloud } = this.site;
    const { images, instances } = this.model;
    const byId = new Map(images.map((image, n) => [itemOf(this.imageIds, n), { ...image, label: `image ${n}` }]));
    let links = 0;
    for (const { instancesPath } of hosts)
      links += await checkBase(instancesPath, byId, { mounts, staysLazy, isChecked });
    for (const [instance, { host, backing }] of this.placements) {
      const [what, disk] = [`the disk of instance ${instance}`, join(this.directoryOf(instance, host), 'disk')];
      const expected = backing === undefined ? '' : pathInBase(hosts[host].instancesPath, backing);
      const actual = await readBackingFile(disk);
      if (actual !== expected)
        throw new Error(
          `${what} is backed by ${this.#label(hosts[host], actual)}, expected ${this.#label(hosts[host], expected)}`,
        );
      if (staysLazy && (await kindOf(actual)) === 'link') continue;
      const { content } = itemOf(instances, instance);
      if (!(await isChecked(actual ? [disk, actual] : [disk], content)))
        await checkQcow2(what, disk, content, this.site);
    }
    for (const [n, { isDeleted }] of images.entries())
      if (!isDeleted && !existsSync(join(cloud.glance.imagesDir, itemOf(this.imageIds, n))))
        throw new Error(`image ${n} is missing from the Glance store`);
    return links;
  }

  /** Restarts any processes that were killed. */
  async restart(): Promise<void> {
    await this.site.seeder?.start();
    for (const host of this.site.hosts) await host.start();
  }

  /** Removes all instances, images and cached files, so that the next sequence is independent of this one. */
  async clear(): Promise<void> {
    const { hosts, api, cloud } = this.site;
    api.servers.clear();
    await this.restart();
    for (const id of this.imageIds.filter((each) => existsSync(join(cloud.glance.imagesDir, each))))
      await this.request(hosts[0].endpoint(), 'operator', 'DELETE', `/${id}`);
    for (const { instancesPath } of hosts) {
      const names = (await readdir(join(instancesPath, '_base'))).filter((name) => name !== 'quarry');
      const cached = names.map((name) => join('_base', name));
      for (const name of [...this.instanceIds, ...cached])
        await rm(join(instancesPath, name), { recursive: true, force: true, maxRetries: 3 });
    }
  }

  #label({ instancesPath }: Host, path: string): string {
    const image = this.imageIds.findIndex((id) => pathInBase(instancesPath, id) === path);
    return image < 0 ? basename(path) || 'no file' : `image ${image}`;
  }
}
