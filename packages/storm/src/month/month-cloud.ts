/**
 * The simulated OpenStack cloud of the month test: Glance on a store without range support, Nova on each host, and the
 * guests.
 */
import { randomUUID } from 'node:crypto';
import { rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createImageClient, instanceOf, runToEnd, serveGlance } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import { DAY_MS, type Calendar } from './calendar.ts';
import type { GoldenImage, Withdrawal } from './golden-images.ts';
import { baseContent, diskContent, guestWrite } from './guest-disks.ts';
import { NovaHost, type GlanceImage, type Guest } from './nova-host.ts';
import type { Instance, Placement } from './plan-month.ts';

interface CloudSite extends Abortable {
  readonly directory: string;
  readonly projects: number;
  readonly calendar: Calendar;
  readonly lifecycle: Lifecycle;
}

/** Counters since the last call to `takeTraffic`. */
export interface Traffic {
  /** Bytes read from the Glance store, by image ID. */
  readonly storeBytes: Map<string, number>;
  /** Bytes that Nova would have read without Quarry. */
  aloneBytes: number;
}

const RUNNING = { 'OS-EXT-STS:vm_state': 'active', 'OS-EXT-STS:task_state': null };
const SHELVING = { ...RUNNING, 'OS-EXT-STS:task_state': 'shelving_image_uploading' };

const nameOf = ({ number }: Instance): string => `vm-${number}`;
const projectIdOf = (project: number): string => String(project + 1).repeat(32);

export class MonthCloud {
  /** An administrator's token. */
  readonly token: string = randomUUID();
  /** Holds one file per image, named after the image ID. */
  readonly storeDirectory: string;
  readonly #site: CloudSite;
  readonly #hosts = new Map<number, NovaHost>();
  readonly #bases = new Map<number, GlanceImage>();
  /** The golden images that have not been deleted. */
  readonly #goldenImages = new Map<number, GoldenImage>();
  readonly #snapshots = new Map<Instance, GlanceImage>();
  readonly #running = new Map<Instance, NovaHost>();
  readonly #shelving = new Set<Instance>();
  readonly #shelveCounts = new Map<Instance, number>();
  #traffic: Traffic = { storeBytes: new Map(), aloneBytes: 0 };
  #url = '';
  #day = 0;

  constructor(site: CloudSite) {
    this.#site = site;
    this.storeDirectory = join(site.directory, 'glance');
  }

  /** Starts Glance and resolves to its URL. The same server also stands in for the Nova API. */
  async start(): Promise<string> {
    const { calendar, lifecycle } = this.#site;
    const { token, storeDirectory } = this;
    const onRead = (id: string, bytes: number): void => {
      const { storeBytes } = this.#traffic;
      storeBytes.set(id, (storeBytes.get(id) ?? 0) + bytes);
    };
    const stateOf = (id: string): object | undefined => {
      const instance = this.#running.keys().find((each) => instanceOf(nameOf(each)) === id);
      if (!instance) return undefined;
      return { ...(this.#shelving.has(instance) ? SHELVING : RUNNING), image: { id: this.baseOf(instance).id } };
    };
    const projects = new Map(
      Array.from({ length: this.#site.projects }, (_, project) => [this.#tokenOf(project), projectIdOf(project)]),
    );
    const clock = { ...systemClock, wallMs: () => calendar.wallMs() };
    const options = { clock, token, projects, storeDirectory, hasRanges: false, onRead, stateOf };
    this.#url = (await serveGlance(options, lifecycle)).url;
    return this.#url;
  }

  /**
   * Adds an empty host, replacing any existing host with the same number. Nova on that host talks directly to Glance
   * until `useGateway` is called.
   */
  addHost(host: number, instancesPath: string): void {
    const onNeeded = (bytes: number): void => {
      this.#traffic.aloneBytes += bytes;
    };
    const cloud = { onNeeded, today: () => this.#day, signal: this.#site.signal };
    this.#hosts.set(host, new NovaHost(instancesPath, this.#url, cloud));
  }

  useGateway(host: number, url: string): void {
    found(this.#hosts, host).endpoint = url;
  }

  takeTraffic(): Traffic {
    const traffic = this.#traffic;
    this.#traffic = { storeBytes: new Map(), aloneBytes: 0 };
    return traffic;
  }

  snapshotOf(instance: Instance): GlanceImage {
    return found(this.#snapshots, instance);
  }

  baseOf({ base }: Instance): GlanceImage {
    return found(this.#bases, base);
  }

  async publish(base: number, properties: Readonly<Record<string, unknown>> = {}): Promise<void> {
    const { directory, signal } = this.#site;
    const name = `base-${base}`;
    const path = join(directory, name);
    await writeFile(`${path}.raw`, baseContent(base));
    await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', `${path}.raw`, path], { signal });
    const id = await createImageClient(this.#url, this.token).publish({ name, path }, { signal, properties });
    this.#bases.set(base, await this.#describe(id));
  }

  async publishGolden(golden: GoldenImage): Promise<void> {
    const { base, owner, user } = golden;
    await this.publish(base, { owner: projectIdOf(owner), visibility: user === owner ? 'private' : 'shared' });
    this.#goldenImages.set(base, golden);
    if (user === owner) return;
    const images = createImageClient(this.#url, this.#tokenOf(owner));
    await images.share(found(this.#bases, base).id, projectIdOf(user), { signal: this.#site.signal });
  }

  /** Deletes or unshares a golden image directly in Glance, so no gateway sees the request. */
  async withdraw({ base, kind }: Withdrawal): Promise<void> {
    const { owner, user } = found(this.#goldenImages, base);
    const image = found(this.#bases, base);
    if (kind === 'deleted') {
      this.#goldenImages.delete(base);
      return await this.#deleteImage(image);
    }
    const images = createImageClient(this.#url, this.#tokenOf(owner));
    await images.unshare(image.id, projectIdOf(user), { signal: this.#site.signal });
    image.withdrawn = kind;
  }

  async deleteGoldenImages(): Promise<void> {
    for (const base of this.#goldenImages.keys()) await this.withdraw({ base, kind: 'deleted' });
  }

  async retire(base: number): Promise<void> {
    await this.#deleteImage(found(this.#bases, base));
  }

  async boot({ instance, host }: Placement): Promise<void> {
    const nova = found(this.#hosts, host);
    await nova.boot(this.#guestOf(instance), this.baseOf(instance));
    this.#running.set(instance, nova);
  }

  /** Lets the guest write to its disk, then shelves the instance. */
  async shelve(instance: Instance, ageDays = 0): Promise<void> {
    const nova = found(this.#running, instance);
    const count = this.#shelveCounts.get(instance) ?? 0;
    await nova.write(nameOf(instance), guestWrite(instance.number, count));
    this.#shelveCounts.set(instance, count + 1);
    const at = new Date(this.#site.calendar.wallMs() - ageDays * DAY_MS).toISOString().replace(/\.\d+Z$/, 'Z');
    const properties = { owner: projectIdOf(instance.project), created_at: at, updated_at: at };
    this.#shelving.add(instance);
    const id = await nova.shelve(this.#guestOf(instance), this.baseOf(instance), properties);
    this.#shelving.delete(instance);
    this.#running.delete(instance);
    this.#snapshots.set(instance, await this.#describe(id));
  }

  /** Unshelves the instance and resolves to whether Quarry prepared its disk. */
  async unshelve({ instance, host }: Placement): Promise<boolean> {
    const nova = found(this.#hosts, host);
    const isPrepared = await nova.unshelve(this.#guestOf(instance), this.snapshotOf(instance), this.baseOf(instance));
    this.#snapshots.delete(instance);
    this.#running.set(instance, nova);
    return isPrepared;
  }

  /** Whether a running instance's disk contains exactly its base image plus everything that the guest wrote. */
  async isDiskCorrect(instance: Instance): Promise<boolean> {
    const disk = found(this.#running, instance).diskOf(nameOf(instance));
    const expected = `${disk}.expected`;
    await writeFile(expected, diskContent(instance, found(this.#shelveCounts, instance)));
    const command = ['qemu-img', 'compare', '-f', 'qcow2', '-F', 'raw', disk, expected];
    // The non-zero exit codes mean that the disks differ or that one of them cannot be read.
    const { stdout } = await runToEnd(command, { signal: this.#site.signal, okExitCodes: [0, 1, 2, 3, 4] });
    await rm(expected);
    return stdout.trim() === 'Images are identical.';
  }

  /**
   * Deletes an instance. If it is shelved, the Nova API deletes its snapshot directly in Glance, so no gateway sees the
   * request.
   */
  async delete(instance: Instance): Promise<void> {
    const snapshot = this.#snapshots.get(instance);
    if (snapshot) await this.#deleteImage(snapshot);
    await this.#running.get(instance)?.destroy(nameOf(instance));
    this.#snapshots.delete(instance);
    this.#running.delete(instance);
  }

  async deleteAll(state: 'running' | 'shelved'): Promise<void> {
    for (const instance of (state === 'running' ? this.#running : this.#snapshots).keys()) await this.delete(instance);
  }

  /** Runs Nova's image cache manager on every host. Passing Infinity removes all base files. */
  async beginDay(day: number): Promise<void> {
    for (const nova of this.#hosts.values()) await nova.cleanBaseFiles(day);
    this.#day = day;
  }

  #tokenOf(project: number): string {
    return `${this.token}-${project}`;
  }

  #guestOf(instance: Instance): Guest {
    return { name: nameOf(instance), token: this.#tokenOf(instance.project) };
  }

  async #deleteImage(image: GlanceImage): Promise<void> {
    await createImageClient(this.#url, this.token).delete(image.id, { signal: this.#site.signal });
    image.withdrawn = 'deleted';
  }

  async #describe(id: string): Promise<GlanceImage> {
    return { id, sizeBytes: (await stat(join(this.storeDirectory, id))).size };
  }
}

function found<Key, Value>(map: ReadonlyMap<Key, Value>, key: Key): Value {
  const value = map.get(key);
  if (value !== undefined) return value;
  throw new LoadTestError(
    'STORM_PART_FAILED',
    `the plan refers to ${JSON.stringify(key)}, which does not exist at this point`,
  );
}
