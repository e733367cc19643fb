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
  /** Nova's image cache: `_base` in `instancesPath`. */
  readonly baseDirectory: string;
}

const UUID = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
/** During a resize, an instance's directory has a suffix such as `_resize`. */
const INSTANCE_DIRECTORY = /^([0-9a-f-]{36})(?:_\w+)?$/;
/** Matches the disk writer's temporary files, which Nova ignores. */
const UNFINISHED = /^[0-9a-f]{40}[.]quarry$/;

/** The paths in `_base` that belong to one image. */
export interface BaseFiles {
  /** The base file that instances use. */
  readonly base: string;
  /** The file that Nova downloads into. */
  readonly part: string;
  /** The file that qemu-img writes while it converts Nova's download to raw. */
  readonly converted: string;
  readonly unfinished: string;
  /** A marker file that exists while Quarry's base file is at `part`, waiting for Nova to rename it. */
  readonly mark: string;
  /** A marker file that exists while `base` is the link to the lazy file of an unshelve. See `idle-links.ts`. */
  readonly idleMark: string;
}

/** Nova names an image's files after the SHA-1 of the image ID. */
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
    idleMark: `${base}.quarry-idle`,
  };
}

/** The only directory in Nova's tree whose files the daemon is allowed to write. */
export const ownDirectoryIn = (baseDirectory: string): string => join(baseDirectory, 'quarry');

/** The target of a symlink from `_base` to a lazy file. It is relative, so that it also resolves inside a container. */
export const lazyTargetOf = (name: string): string => join(lazyMountPath(ownDirectoryIn('.')), name);

/** Returns the name of the lazy file that `path` links to, or undefined if `path` is not such a symlink. */
export async function lazyNameAt(path: string): Promise<string | undefined> {
  if ((await lstat(path).catch(ignoreMissing))?.isSymbolicLink() !== true) return undefined;
  const target = (await readlink(path).catch(ignoreMissing)) ?? '';
  const name = basename(target);
  return isLazyName(name) && target === lazyTargetOf(name) ? name : undefined;
}

/** Returns the paths for every image that has at least one file in `_base`. */
export async function listBaseFiles(baseDirectory: string): Promise<readonly BaseFiles[]> {
  const names = (await readdir(baseDirectory)).flatMap((name) => /^[0-9a-f]{40}(?=[.]|$)/.exec(name) ?? []);
  return [...new Set(names)].map((name) => baseFilesAt(join(baseDirectory, name)));
}

/** Returns the base files that are symlinks, each with the name of its lazy file. */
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
  /** Nova writes the disk's format to this file before it downloads the image. */
  readonly info: string;
  /** Nova creates this file once all disks are ready. */
  readonly consoleLog: string;
  readonly disk: string;
  readonly unfinished: string;
  /**
   * Marker files for a prepared disk. `unusedMark` exists until Nova has accepted the snapshot. `placedMark` then
   * replaces it until Nova has rebased the disk.
   */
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

/** Prevents path traversal, because IDs become path components. */
function checkId(id: string): string {
  if (UUID.test(id)) return id;
  throw badRequest(`${JSON.stringify(id)} is not a lowercase UUID`);
}

export interface DiskInfo {
  readonly format: string;
  /** `instances_path` as Nova and QEMU see it. If they run in a container, this differs from the disk writer's path. */
  readonly instancesPath: string;
}

/**
 * Reads the root disk's entry in Nova's `disk.info`. Returns undefined if there is no entry yet, or more than one path
 * for the disk.
 */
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

/**
 * Returns a fingerprint that changes whenever the file is written or replaced, or undefined if the file does not exist.
 */
export async function stateOf(path: string): Promise<string | undefined> {
  const found = await lstat(path, { bigint: true }).catch(ignoreMissing);
  return found && fileState(found);
}

/** Returns the IDs of the instances that have a directory on this host. */
export async function listInstances({ instancesPath }: Pick<NovaPaths, 'instancesPath'>): Promise<readonly string[]> {
  return ((await readdir(instancesPath).catch(ignoreMissing)) ?? []).filter((name) => UUID.test(name));
}

/** Whether a disk exists and its first cluster, where qcow2 stores the backing file's path, mentions this file name. */
export async function isBackedBy(disk: string, name: string): Promise<boolean> {
  await using file = await open(disk, 'r').catch(ignoreMissing);
  return file !== undefined && (await file.read(Buffer.alloc(4096), 0, 4096, 0)).buffer.includes(`/${name}`);
}

/**
 * Returns the instances that have a disk on this base file. With `countsUnreadable`, instances with an unreadable disk
 * are included too.
 */
export async function findInstancesOn(
  { instancesPath }: Pick<NovaPaths, 'instancesPath'>,
  base: string,
  { countsUnreadable }: { readonly countsUnreadable: boolean },
): Promise<string[]> {
  const isOnBase = (disk: string): Promise<boolean> => isBackedBy(disk, basename(base)).catch(() => countsUnreadable); // the caller decides what is safe to assume
  const found = new Set<string>();
  for (const name of (await readdir(instancesPath).catch(ignoreMissing)) ?? []) {
    const [, instance] = INSTANCE_DIRECTORY.exec(name) ?? [];
    if (instance === undefined) continue;
    const matches = await Promise.all(['disk', 'disk.rescue'].map((disk) => isOnBase(join(instancesPath, name, disk))));
    if (matches.includes(true)) found.add(instance);
  }
  return [...found];
}

/** Maximum number of possibly stale disks to report, because each one costs a request to the Nova API. */
const MAX_FOUND_DISKS = 16;

/**
 * Returns the instances that may have a stale disk from a failed unshelve: `named`, and any that Nova has never booted.
 */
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

/** Deletes the temporary files left by a disk writer that was killed. */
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
/**
 * If an instance has not booted and its directory has not changed for this long, the directory is assumed to be left
 * over from a failure.
 */
export const SPAWN_MS: number = 10 * 60_000;
