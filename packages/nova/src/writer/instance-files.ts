import { createHash } from 'node:crypto';
import { lstat, open, readdir, readFile, readlink, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { isLazyName, lazyMountPath } from '@quarry/files/protocol';
import { errorCode, fileState } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { badRequest } from './disk-writer.ts';

export interface NovaPaths {
  readonly instancesPath: string;
  /** The image cache: `_base` in `instancesPath`. */
  readonly baseDirectory: string;
}

const UUID = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
/** During a resize, the directory of an instance has a suffix such as `_resize`. */
const INSTANCE_DIRECTORY = /^([0-9a-f-]{36})(?:_\w+)?$/;
/** Files that the writer has not finished. Nova ignores them. */
const UNFINISHED = /^[0-9a-f]{40}[.]quarry$/;

/** Paths in `_base` of one image. */
export interface BaseFiles {
  /** What instances use. */
  readonly base: string;
  /** Nova's download. */
  readonly part: string;
  /** Nova's download while qemu-img converts it to raw. */
  readonly converted: string;
  readonly unfinished: string;
  /** Exists while a base file of Quarry is in place of Nova's download. */
  readonly mark: string;
}

/** Nova names the files of an image after the SHA-1 of its id. */
export function baseFilesOf({ baseDirectory }: Pick<NovaPaths, 'baseDirectory'>, image: string): BaseFiles {
  return baseFilesAt(join(baseDirectory, createHash('sha1').update(checkId(image)).digest('hex')));
}

function baseFilesAt(base: string): BaseFiles {
  return {
    base,
    part: `${base}.part`,
    converted: `${base}.converted`,
    unfinished: `${base}.quarry`,
    mark: `${base}.quarry-placed`,
  };
}

/** The only directory of Nova with files that the daemon may write. */
export const ownDirectoryIn = (baseDirectory: string): string => join(baseDirectory, 'quarry');

/** The target of a link in `_base` to a lazy file. It is relative, so that it also works in a container. */
export const lazyTargetOf = (name: string): string => join(lazyMountPath(ownDirectoryIn('.')), name);

/** The name of the lazy file to which a path is a link. Undefined for all other paths. */
export async function lazyNameAt(path: string): Promise<string | undefined> {
  if ((await lstat(path).catch(ignoreMissing))?.isSymbolicLink() !== true) return undefined;
  const target = (await readlink(path).catch(ignoreMissing)) ?? '';
  const name = basename(target);
  return isLazyName(name) && target === lazyTargetOf(name) ? name : undefined;
}

/** The files of each image of which `_base` has any. */
export async function listBaseFiles(baseDirectory: string): Promise<readonly BaseFiles[]> {
  const names = (await readdir(baseDirectory)).flatMap((name) => /^[0-9a-f]{40}(?=[.]|$)/.exec(name) ?? []);
  return [...new Set(names)].map((name) => baseFilesAt(join(baseDirectory, name)));
}

/** The base files that are links, each with the name of its lazy file. */
export async function listLazyLinks(baseDirectory: string): Promise<{ path: string; name: string }[]> {
  const links = [];
  for (const { base: path } of (await listBaseFiles(baseDirectory).catch(ignoreMissing)) ?? []) {
    const name = await lazyNameAt(path);
    if (name !== undefined) links.push({ path, name });
  }
  return links;
}

export interface InstanceFiles {
  readonly directory: string;
  /** Nova writes the format of the disk to this file before it downloads the image. */
  readonly info: string;
  /** Nova creates this file when all disks are ready. */
  readonly consoleLog: string;
  readonly disk: string;
  readonly unfinished: string;
  /** Exist beside a prepared disk until Nova has accepted its snapshot, and then until Nova has rebased it. */
  readonly unusedMark: string;
  readonly placedMark: string;
}

export function instanceFilesOf({ instancesPath }: Pick<NovaPaths, 'instancesPath'>, instance: string): InstanceFiles {
  const directory = join(instancesPath, checkId(instance));
  const disk = join(directory, 'disk');
  return {
    directory,
    info: join(directory, 'disk.info'),
    consoleLog: join(directory, 'console.log'),
    disk,
    unfinished: `${disk}.quarry`,
    unusedMark: `${disk}.quarry-unused`,
    placedMark: `${disk}.quarry-placed`,
  };
}

/** Ids become parts of paths. */
function checkId(id: string): string {
  if (UUID.test(id)) return id;
  throw badRequest(`${JSON.stringify(id)} is not a UUID in lower case`);
}

export interface DiskInfo {
  readonly format: string;
  /** `instances_path` as Nova and QEMU know it. In a container, that is not the path of the writer. */
  readonly instancesPath: string;
}

/** What Nova wrote to `disk.info` about the root disk. Undefined if there is nothing yet, or more than one path. */
export async function readDiskInfo({ info, directory }: InstanceFiles): Promise<DiskInfo | undefined> {
  const text = await readFile(info, 'utf8').catch(ignoreMissing);
  const formats = fromJson(v.record(v.string(), v.string()), info)(text?.trim() || '{}');
  const [found, other] = Object.entries(formats).filter(([path]) => path.endsWith(`/${basename(directory)}/disk`));
  if (!found || other) return undefined;
  const [path, format] = found;
  return { format, instancesPath: dirname(dirname(path)) };
}

export async function exists(path: string): Promise<boolean> {
  return (await lstat(path).catch(ignoreMissing)) !== undefined;
}

/** Changes whenever the file is written or replaced. Undefined if there is no file. */
export async function stateOf(path: string): Promise<string | undefined> {
  const found = await lstat(path, { bigint: true }).catch(ignoreMissing);
  return found && fileState(found);
}

/** The ids of the instances that have a directory on this host. */
export async function listInstances({ instancesPath }: Pick<NovaPaths, 'instancesPath'>): Promise<readonly string[]> {
  return ((await readdir(instancesPath).catch(ignoreMissing)) ?? []).filter((name) => UUID.test(name));
}

/**
 * The instances of which a disk names this base file in its first cluster, where qcow2 has the backing file. With
 * `countsUnreadable`, also those with a disk that cannot be read.
 */
export async function findInstancesOn(
  { instancesPath }: Pick<NovaPaths, 'instancesPath'>,
  base: string,
  { countsUnreadable }: { readonly countsUnreadable: boolean },
): Promise<string[]> {
  const isOnBase = async (disk: string): Promise<boolean> => {
    try {
      await using file = await open(disk, 'r');
      return (await file.read(Buffer.alloc(4096), 0, 4096, 0)).buffer.includes(`/${basename(base)}`);
    } catch (error) {
      return countsUnreadable && errorCode(error) !== 'ENOENT';
    }
  };
  const found = new Set<string>();
  for (const name of (await readdir(instancesPath).catch(ignoreMissing)) ?? []) {
    const [, instance] = INSTANCE_DIRECTORY.exec(name) ?? [];
    if (instance === undefined) continue;
    const answers = await Promise.all(['disk', 'disk.rescue'].map((disk) => isOnBase(join(instancesPath, name, disk))));
    if (answers.includes(true)) found.add(instance);
  }
  return [...found];
}

/** Maximum number of disks that are reported. Each costs a request to the Nova API. */
const MAX_FOUND_DISKS = 16;

/** Instances whose disks a failed unshelve may have left: `named`, and those that Nova has never started. */
export async function findSuspects(
  nova: Pick<NovaPaths, 'instancesPath'>,
  named: string | undefined,
): Promise<readonly string[]> {
  const found: string[] = [];
  for (const instance of await listInstances(nova)) {
    const { disk, consoleLog } = instanceFilesOf(nova, instance);
    const isSuspect = (instance === named || !(await exists(consoleLog))) && (await exists(disk));
    if (isSuspect) found.splice(instance === named ? 0 : found.length, 0, instance);
  }
  return found.slice(0, MAX_FOUND_DISKS);
}

/** Deletes the files that a killed writer has left. */
export async function removeUnfinished(nova: NovaPaths): Promise<void> {
  const names = (await readdir(nova.baseDirectory).catch(ignoreMissing)) ?? [];
  const paths = [
    ...names.filter((name) => UNFINISHED.test(name)).map((name) => join(nova.baseDirectory, name)),
    ...(await listInstances(nova)).map((instance) => instanceFilesOf(nova, instance).unfinished),
  ];
  for (const path of paths) await rm(path, { force: true });
}

export function ignoreMissing(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT') throw error;
}

/** The mode with which qemu-img and Nova create their files. */
export const FILE_MODE = 0o644;
/** The directory of an instance that has not started, and has not changed for this time, is left from a failure. */
export const SPAWN_MS: number = 10 * 60_000;
