/** Emulates nova-compute on one host in the month test, using real disk files. */
import { existsSync } from 'node:fs';
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { acceptDownload, acquireLock, basePathOf, makeDisk, runToEnd } from '@quarry/rig';
import { createKeyedSemaphore, systemClock as clock } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { createImageClient } from '../glance/image-client.ts';
import { instanceOf } from '../glance/nova-requests.ts';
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

/**
 * Emulates nova-compute on one host. The caller supplies the instance names, and creates a new NovaHost when the host
 * is reinstalled.
 */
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
  /** File locks do not provide exclusion within a process, so Nova also takes an in-process lock. */
  readonly #oneAtATime = createKeyedSemaphore(1);

  constructor(instancesPath: string, endpoint: string, cloud: Cloud) {
    this.endpoint = endpoint;
    this.#instancesPath = instancesPath;
    this.#cloud = cloud;
    this.#options = { signal: cloud.signal };
  }

  diskOf(name: string): string {
    return join(this.#instancesPath, instanceOf(name), 'disk');
  }

  async boot({ name, token }: Guest, image: GlanceImage): Promise<void> {
    const disk = await this.#createDirectory(name);
    await makeDisk({ base: await this.#fetch(image, token), disk }, this.#options);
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
    this.#usedOnDay.set(basePathOf(this.#instancesPath, base.id), this.#cloud.today());
    await this.destroy(name);
    return id;
  }

  /** Unshelves the instance and deletes its snapshot, as Nova does. Resolves to whether Quarry prepared the disk. */
  async unshelve({ name, token }: Guest, snapshot: GlanceImage, baseImage: GlanceImage): Promise<boolean> {
    const disk = await this.#createDirectory(name);
    const base = await this.#fetch(snapshot, token);
    const isPrepared = existsSync(disk);
    // If the base image is no longer available, rebase onto an empty backing file name, which flattens the disk.
    const fetchBaseImage = async (): Promise<string> =>
      baseImage.withdrawn && !existsSync(basePathOf(this.#instancesPath, baseImage.id))
        ? ''
        : await this.#fetch(baseImage, token);
    await makeDisk({ base, disk, fetchBaseImage }, this.#options);
    await createImageClient(this.endpoint, token).delete(snapshot.id, this.#options);
    return isPrepared;
  }

  async destroy(name: string): Promise<void> {
    await rm(dirname(this.diskOf(name)), { recursive: true });
  }

  /** Runs Nova's image cache manager as of the start of `day`. */
  async cleanBaseFiles(day: number): Promise<void> {
    for (const path of await listBaseFiles(this.#instancesPath)) {
      const usedOnDay = this.#usedOnDay.get(path) ?? this.#cloud.today();
      this.#usedOnDay.set(path, usedOnDay);
      if (day - usedOnDay <= UNUSED_DAYS) continue;
      await rm(path, { force: true });
      this.#usedOnDay.delete(path);
      this.#ownFiles.delete(basename(path));
    }
  }

  async #createDirectory(name: string): Promise<string> {
    const disk = this.diskOf(name);
    await mkdir(dirname(disk), { recursive: true });
    await writeFile(`${disk}.info`, JSON.stringify({ [disk]: 'qcow2' }));
    return disk;
  }

  /** Ensures that the image is in `_base`, and resolves to the path of its base file. */
  async #fetch(image: GlanceImage, token: string): Promise<string> {
    const base = basePathOf(this.#instancesPath, image.id);
    this.#usedOnDay.set(base, this.#cloud.today());
    if (!image.withdrawn && !this.#ownFiles.has(basename(base))) this.#cloud.onNeeded(image.sizeBytes);
    this.#ownFiles.add(basename(base));
    await this.#oneAtATime(base, () => this.#downloadUnlessCached(image, base, token), this.#options);
    return base;
  }

  async #downloadUnlessCached(image: GlanceImage, base: string, token: string): Promise<void> {
    await mkdir(dirname(base), { recursive: true });
    await using _lock = await acquireLock(base, { clock, ...this.#options });
    if (existsSync(base)) return;
    let receivedBytes = 0;
    const onProgress = (bytes: number): void => {
      receivedBytes = bytes;
    };
    const images = createImageClient(this.endpoint, token);
    await images.download(image.id, `${base}.part`, { ...this.#options, onProgress });
    // The download is empty if Quarry wrote the raw file itself.
    await acceptDownload(base, { isQcow2: receivedBytes > 0 }, this.#options);
  }
}
