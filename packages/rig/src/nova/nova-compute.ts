import { existsSync } from 'node:fs';
import { mkdir, readlink, rename, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { createKeyedSemaphore, systemClock as clock, type Abortable } from '@quarry/runtime';
import { runToEnd } from '../system/processes.ts';
import { acquireLock, basePathOf } from './base-files.ts';
import type { ImageClient } from './image-client.ts';

/** Transfers an image to the path `part`, where Quarry may put a file of its own instead. */
export type ImageTransfer = (image: string, part: string, options: Abortable) => Promise<void>;

export interface Spawning {
  /** The path of the instance's disk. */
  readonly disk: string;
  /** The ID of the image or snapshot. */
  readonly image: string;
  /** For an unshelve, the image from which the instance was created. */
  readonly baseImage?: string | undefined;
  /** Glance no longer serves the base image, so the disk is flattened unless the host has its base file. */
  readonly isBaseImageRetired?: boolean;
}

/**
 * Emulates nova-compute's file handling on one host: `images.fetch_to_raw`, `imagebackend.Qcow2` and
 * `_rebase_original_qcow2_image`. The real code is in `@quarry/rig/openstack`.
 */
export class NovaCompute {
  readonly #instances: string;
  readonly #prefix: readonly string[];
  /** File locks do not provide exclusion within a process, so Nova also takes an in-process lock. */
  readonly #oneAtATime = createKeyedSemaphore(1);

  /** `instances` is Nova's `instances_path`, and `prefix` is the command prefix that runs a command on the host. */
  constructor(instances: string, prefix: readonly string[] = []) {
    this.#instances = instances;
    this.#prefix = prefix;
  }

  diskOf(instance: string): string {
    return join(this.#instances, instance, 'disk');
  }

  baseFileOf(image: string): string {
    return basePathOf(this.#instances, image);
  }

  /** Creates an instance's directory, in which Quarry may then prepare the disk. Resolves to the disk's path. */
  async createDirectory(instance: string): Promise<string> {
    const disk = this.diskOf(instance);
    await mkdir(dirname(disk), { recursive: true });
    await writeFile(`${disk}.info`, JSON.stringify({ [disk]: 'qcow2' }));
    return disk;
  }

  /** Boots or unshelves an instance, up to the point where its guest could start. */
  async spawn(
    { disk, image, baseImage, isBaseImageRetired }: Spawning,
    transfer: ImageTransfer,
    options: Abortable,
  ): Promise<{ readonly isPrepared: boolean }> {
    const base = await this.#fetch(image, transfer, options);
    const isPrepared = existsSync(disk);
    if (!isPrepared) await this.#run(['qemu-img', 'create', '-f', 'qcow2', '-F', 'raw', '-b', base, disk], options);
    if (baseImage === undefined) return { isPrepared };
    const isFlattened = isBaseImageRetired && !existsSync(this.baseFileOf(baseImage));
    const backing = isFlattened ? '' : await this.#fetch(baseImage, transfer, options);
    await this.#run(['qemu-img', 'rebase', '-F', 'raw', '-b', backing, disk], options);
    return { isPrepared };
  }

  /**
   * Fetches an image once the node has found its raw image, and resolves to the name of the lazy file that the base file
   * then links to. Unlike Nova, it reads none of that file. Rejects if the node does not create a lazy file.
   */
  async fetchLazyFile(image: string, client: ImageClient, { signal }: Abortable): Promise<string> {
    const base = this.baseFileOf(image);
    await using _lock = await acquireLock(base, { clock, signal });
    await client.download(image, `${base}.part`, { signal, waitsForRawImage: true });
    const target = await readlink(`${base}.part`);
    await rename(`${base}.part`, base);
    return basename(target);
  }

  async destroy(instance: string): Promise<void> {
    await rm(dirname(this.diskOf(instance)), { recursive: true });
  }

  /** Ensures that the image is in `_base`, and resolves to the path of its base file. */
  async #fetch(image: string, transfer: ImageTransfer, options: Abortable): Promise<string> {
    const base = this.baseFileOf(image);
    const download = async (): Promise<void> => {
      await mkdir(dirname(base), { recursive: true });
      await using _lock = await acquireLock(base, { clock, ...options });
      if (existsSync(base)) return;
      await transfer(image, `${base}.part`, options);
      await this.#convert(base, options);
    };
    if (!existsSync(base)) await this.#oneAtATime(base, download, options);
    return base;
  }

  /** Turns the downloaded `.part` file into the raw base file `base`. */
  async #convert(base: string, options: Abortable): Promise<void> {
    const part = `${base}.part`;
    const converted = `${base}.converted`;
    const info = await this.#run(['qemu-img', 'info', '--force-share', '--output=json', part], options);
    if ((JSON.parse(info) as { readonly format: string }).format !== 'qcow2') return await rename(part, base);
    // Like Nova, bypass the page cache if the file system supports it.
    const convert = (cache: string): Promise<unknown> =>
      this.#run(['qemu-img', 'convert', '-t', cache, '-O', 'raw', '-f', 'qcow2', part, converted], options);
    // Nova hashes the image while downloading it, so hash concurrently here instead of delaying the conversion.
    const hashing = this.#run(['openssl', 'dgst', '-sha512', part], options);
    await Promise.all([convert('none').catch(() => convert('writeback')), hashing]);
    await rm(part);
    await rename(converted, base);
  }

  async #run(command: readonly string[], { signal }: Abortable): Promise<string> {
    return (await runToEnd(command, { signal, prefix: this.#prefix })).stdout;
  }
}
