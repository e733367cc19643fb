import { createHash } from 'node:crypto';
import { lstat, open, readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { createWriteBehind, errorCode } from '@quarry/runtime';
import type { Waiting } from '@quarry/runtime';
import type { NovaConfig } from './nova-config.ts';
import { PlacerError } from './placer.ts';

const UUID = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
/** Files that the placer has not finished. Nova ignores them. */
const UNFINISHED = /^[0-9a-f]{40}[.]quarry(?:-\w+)?$/;

/** Paths in `_base` of one image. */
export interface BaseFiles {
  /** What instances use. */
  readonly base: string;
  /** Nova's download. */
  readonly part: string;
  /** Nova's download while qemu-img converts it to raw. */
  readonly converted: string;
  readonly unfinished: string;
  readonly unfinishedRaw: string;
}

/** Nova names the files of an image after the SHA-1 of its id. */
export function baseFilesOf({ baseDirectory }: NovaConfig, image: string): BaseFiles {
  const base = join(baseDirectory, createHash('sha1').update(checkId(image)).digest('hex'));
  return {
    base,
    part: `${base}.part`,
    converted: `${base}.converted`,
    unfinished: `${base}.quarry`,
    unfinishedRaw: `${base}.quarry-raw`,
  };
}

export interface InstanceFiles {
  readonly directory: string;
  readonly info: string;
  readonly disk: string;
  readonly unfinished: string;
}

export function instanceFilesOf({ instancesPath }: NovaConfig, instance: string): InstanceFiles {
  const directory = join(instancesPath, checkId(instance));
  const disk = join(directory, 'disk');
  return { directory, info: join(directory, 'disk.info'), disk, unfinished: `${disk}.quarry` };
}

/** Ids become parts of paths. */
function checkId(id: string): string {
  if (UUID.test(id)) return id;
  throw new PlacerError('PLACER_BAD_REQUEST', `${JSON.stringify(id)} is not a UUID in lower case`);
}

/** The format of the instance's disk that Nova wrote to `disk.info`. Undefined if there is none yet. */
export async function diskFormatOf({ info }: InstanceFiles): Promise<string | undefined> {
  const text = await readFile(info, 'utf8').catch(ignoreMissing);
  const formats = JSON.parse(text?.trim() || '{}') as Readonly<Record<string, string>>;
  return Object.entries(formats).find(([path]) => path.endsWith('/disk'))?.[1];
}

export async function exists(path: string): Promise<boolean> {
  return (await lstat(path).catch(ignoreMissing)) !== undefined;
}

/** Files that a placer left behind that was killed. */
export async function findUnfinished({ instancesPath, baseDirectory }: NovaConfig): Promise<readonly string[]> {
  const [bases, instances] = await Promise.all(
    [baseDirectory, instancesPath].map(async (path) => (await readdir(path).catch(ignoreMissing)) ?? []),
  );
  const disks = (instances ?? [])
    .filter((name) => UUID.test(name))
    .map((name) => join(instancesPath, name, 'disk.quarry'));
  const areThere = await Promise.all(disks.map(exists));
  return [
    ...(bases ?? []).filter((name) => UNFINISHED.test(name)).map((name) => join(baseDirectory, name)),
    ...disks.filter((_, index) => areThere[index]),
  ];
}

export function ignoreMissing(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT') throw error;
}

/** As qemu-img and Nova create their files. */
const MODE = 0o644;
const BUFFER_BYTES = 2 ** 20;

/** Creates a file, and writes it to the disk. Rejects if the file exists. Leaves no incomplete file behind. */
export async function writeNewFile(path: string, bytes: AsyncIterable<Uint8Array>, { signal }: Waiting): Promise<void> {
  const handle = await open(path, 'wx', MODE);
  async function* syncing(): AsyncGenerator<Uint8Array> {
    const behind = createWriteBehind(handle);
    for await (const part of bytes) {
      yield part;
      behind.wrote(part.length);
    }
    await behind.settle();
  }
  try {
    const file = handle.createWriteStream({ highWaterMark: BUFFER_BYTES, flush: true });
    await (signal ? pipeline(syncing, file, { signal }) : pipeline(syncing, file));
  } catch (error) {
    await rm(path, { force: true });
    throw error;
  }
}

/** Writes a file, or the names in a directory, to the disk. */
export async function sync(path: string): Promise<void> {
  await using handle = await open(path, 'r');
  await handle.sync();
}
