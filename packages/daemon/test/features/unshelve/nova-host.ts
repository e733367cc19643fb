import { createHash } from 'node:crypto';
import { mkdir, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { encodeDisk } from '@quarry/qcow2';
import { FROM_DAEMON } from '../../../src/features/unshelve/placer/placer.ts';
import type { Placement } from '../../../src/features/unshelve/placer/placer.ts';
import { parseNovaConfig } from '../../../src/features/unshelve/placer/nova-config.ts';
import type { NovaConfig } from '../../../src/features/unshelve/placer/nova-config.ts';

export const snapshot = '11111111-2222-4333-8444-555555555555';
export const original = '66666666-7777-4888-9999-aaaaaaaaaaaa';
export const instance = 'bbbbbbbb-cccc-4ddd-8eee-ffffffffffff';

/** The directories of a nova-compute, in a temporary directory. */
export interface NovaHost {
  readonly nova: NovaConfig;
  readonly disk: string;
  /** The file of an image in `_base`. */
  base(image: string): string;
  /** Nova has decided to create the disk of the instance. */
  spawn(format?: string): Promise<void>;
  /** Nova opens and empties the file of its download, as it does when it gets the headers. */
  download(): Promise<void>;
  /** All files, as paths from `instances_path`. */
  files(): Promise<readonly string[]>;
  remove(): Promise<void>;
}

export async function createNovaHost(): Promise<NovaHost> {
  const instancesPath = await mkdtemp(join(tmpdir(), 'quarry-nova-'));
  const nova = { ...parseNovaConfig([`[DEFAULT]\ninstances_path = ${instancesPath}`]), unreadable: [] };
  const directory = join(instancesPath, instance);
  const disk = join(directory, 'disk');
  const base = (image: string): string => join(nova.baseDirectory, createHash('sha1').update(image).digest('hex'));
  await mkdir(nova.baseDirectory);
  return {
    nova,
    disk,
    base,
    async spawn(format = 'qcow2') {
      await mkdir(directory, { recursive: true });
      await writeFile(join(directory, 'disk.info'), `${JSON.stringify({ [disk]: format })}\n`);
    },
    download: () => writeFile(`${base(snapshot)}.part`, ''),
    async files() {
      const entries = await readdir(instancesPath, { recursive: true, withFileTypes: true });
      return entries
        .filter((entry) => !entry.isDirectory())
        .map((entry) => join(entry.parentPath, entry.name).slice(instancesPath.length + 1))
        .toSorted();
    },
    remove: () => rm(instancesPath, { recursive: true, force: true }),
  };
}

const CLUSTER = 65536;

/** A qcow2 file with these bytes at the beginning of its disk. Their length is a multiple of 64 KiB. */
export function qcow2Of(raw: Buffer, virtualBytes = raw.length): Buffer {
  const data = Uint32Array.from({ length: raw.length / CLUSTER }, (_, i) => i);
  return Buffer.concat([...encodeDisk({ virtualBytes, data }).head, raw]);
}

export function placementOf(file: Buffer): Placement {
  const hash = { algorithm: 'sha512', value: createHash('sha512').update(file).digest('hex') } as const;
  return { snapshot, instance, imageBytes: file.length, hash, maxDiskBytes: 2 ** 30 };
}

/** The body of a request to the placer if the host has no chunk of the file. */
export async function* bytesOf(file: Buffer): AsyncGenerator<Uint8Array> {
  yield new Uint8Array(new Uint32Array(Math.ceil(file.length / CLUSTER)).fill(FROM_DAEMON).buffer);
  for (let at = 0; at < file.length; at += 100_000) yield file.subarray(at, at + 100_000);
}
