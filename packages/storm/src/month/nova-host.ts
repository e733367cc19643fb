/** A host's guests and image cache manager in the month test, and what Nova would download without Quarry. */
import { existsSync } from 'node:fs';
import { readdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createImageClient, instanceOf, NovaCompute, runToEnd } from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import type { Withdrawal } from './golden-images.ts';
import type { GuestWrite } from './guest-disks.ts';

export interface GlanceImage {
  readonly id: string;
  readonly sizeBytes: number;
  /** Set once the projects that use the image can no longer download it. */
  withdrawn?: Withdrawal['kind'];
}

export interface Guest {
  readonly name: string;
  /** The token of the instance's project, which Nova sends to Glance. */
  readonly token: string;
}

interface Cloud extends Abortable {
  readonly today: () => number;
  /** Called with the size of each download that Nova would make without Quarry. */
  readonly onNeeded: (bytes: number) => void;
}

/** Nova's image cache manager deletes a base file once no instance has used it for a full day. */
const UNUSED_DAYS = 1;

/** Lists the paths of Nova's base files in `_base`. */
export async function listBaseFiles(instancesPath: string): Promise<readonly string[]> {
  const directory = join(instancesPath, '_base');
  const names = existsSync(directory) ? await readdir(directory) : [];
  return names.filter((name) => /^[0-9a-f]{40}$/.test(name)).map((name) => join(directory, name));
}

/** The caller supplies the instance names, and creates a new NovaHost when the host is reinstalled. */
export class NovaHost {
  /** URL of either Glance or the gateway. */
  endpoint: string;
  readonly #instancesPath: string;
  readonly #options: Abortable;
  readonly #cloud: Cloud;
  /** The day on which each base file was last used or first seen, keyed by path. */
  readonly #usedOnDay = new Map<string, number>();
  /** The base files that this host would have without Quarry. */
  readonly #ownFiles = new Set<string>();
  readonly #nova: NovaCompute;

  constructor(instancesPath: string, endpoint: string, cloud: Cloud) {
    this.endpoint = endpoint;
    this.#instancesPath = instancesPath;
    this.#nova = new NovaCompute(instancesPath);
    this.#cloud = cloud;
    this.#options = { signal: cloud.signal };
  }

  diskOf(name: string): string {
    return this.#nova.diskOf(instanceOf(name));
  }

  async boot({ name, token }: Guest, image: GlanceImage): Promise<void> {
    const disk = await this.#nova.createDirectory(instanceOf(name));
    const { download } = createImageClient(this.endpoint, token);
    await this.#nova.spawn({ disk, image: image.id }, download, this.#options);
    this.#noteUse(image);
  }

  async write(name: string, { offset, bytes }: GuestWrite): Promise<void> {
    const disk = this.diskOf(name);
    await writeFile(`${disk}.data`, bytes);
    const command = `write -s ${disk}.data ${offset} ${bytes.length}`;
    await runToEnd(['qemu-io', '-f', 'qcow2', '-t', 'unsafe', '-c', command, disk], this.#options);
    await rm(`${disk}.data`);
  }

  /** Uploads the snapshot, deletes the disk, and resolves to the snapshot's ID. */
  async shelve(
    { name, token }: Guest,
    base: GlanceImage,
    properties: Readonly<Record<string, unknown>>,
  ): Promise<string> {
    const disk = this.diskOf(name);
    const path = `${disk}.snapshot`;
    await runToEnd(['qemu-img', 'convert', '-f', 'qcow2', '-O', 'qcow2', disk, path], this.#options);
    const images = createImageClient(this.endpoint, token);
    const id = await images.shelve({ name, path }, base.id, { ...this.#options, properties });
    this.#usedOnDay.set(this.#nova.baseFileOf(base.id), this.#cloud.today());
    await this.destroy(name);
    return id;
  }

  /** Unshelves the instance and deletes its snapshot, as Nova does. Resolves to whether Quarry prepared the disk. */
  async unshelve({ name, token }: Guest, snapshot: GlanceImage, baseImage: GlanceImage): Promise<boolean> {
    const disk = await this.#nova.createDirectory(instanceOf(name));
    const images = createImageClient(this.endpoint, token);
    const isBaseImageRetired = baseImage.withdrawn !== undefined;
    const spawning = { disk, image: snapshot.id, baseImage: baseImage.id, isBaseImageRetired };
    const { isPrepared } = await this.#nova.spawn(spawning, images.download, this.#options);
    for (const image of [snapshot, baseImage]) this.#noteUse(image);
    await images.delete(snapshot.id, this.#options);
    return isPrepared;
  }

  async destroy(name: string): Promise<void> {
    await this.#nova.destroy(instanceOf(name));
  }

  /** Runs Nova's image cache manager as of the start of `day`. */
  async cleanBaseFiles(day: number): Promise<void> {
    for (const path of await listBaseFiles(this.#instancesPath)) {
      const usedOnDay = this.#usedOnDay.get(path) ?? this.#cloud.today();
      this.#usedOnDay.set(path, usedOnDay);
      if (day - usedOnDay <= UNUSED_DAYS) continue;
      await rm(path, { force: true });
      this.#usedOnDay.delete(path);
      this.#ownFiles.delete(path);
    }
  }

  #noteUse(image: GlanceImage): void {
    const base = this.#nova.baseFileOf(image.id);
    if (!existsSync(base)) return; // the disk was flattened
    this.#usedOnDay.set(base, this.#cloud.today());
    if (!image.withdrawn && !this.#ownFiles.has(base)) this.#cloud.onNeeded(image.sizeBytes);
    this.#ownFiles.add(base);
  }
}
