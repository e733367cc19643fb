import { createHash } from 'node:crypto';
import { lstat, open, readdir, readFile, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { lazyMountPath } from '@quarry/files/protocol';
import { errorCode, fileState } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { NovaConfig } from './nova-config.ts';
import { PlacerError } from './placer.ts';
import type { FoundDisk } from './placer.ts';

const UUID = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
/** Files that the placer has not finished. Nova ignores them. */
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
export function baseFilesOf({ baseDirectory }: Pick<NovaConfig, 'baseDirectory'>, image: string): BaseFiles {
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

/** The only directory of Nova that the daemon may write. */
export const ownDirectoryIn = (baseDirectory: string): string => join(baseDirectory, 'quarry');

/** The target of a link in `_base` to a lazy file. It is relative, so that it also works in a container. */
export const lazyTargetOf = (name: string): string => join(lazyMountPath(ownDirectoryIn('.')), name);

/** The files of each image of which `_base` has any. */
export async function listBaseFiles(baseDirectory: string): Promise<readonly BaseFiles[]> {
  const names = (await readdir(baseDirectory)).flatMap((name) => /^[0-9a-f]{40}(?=[.]|$)/.exec(name) ?? []);
  return [...new Set(names)].map((name) => baseFilesAt(join(baseDirectory, name)));
}

export interface InstanceFiles {
  readonly directory: string;
  /** Nova writes the format of the disk to this file before it downloads the image. */
  readonly info: string;
  /** Nova creates this file when all disks are ready. */
  readonly consoleLog: string;
  readonly disk: string;
  readonly unfinished: string;
}

export function instanceFilesOf({ instancesPath }: Pick<NovaConfig, 'instancesPath'>, instance: string): InstanceFiles {
  const directory = join(instancesPath, checkId(instance));
  const disk = join(directory, 'disk');
  const [info, consoleLog] = [join(directory, 'disk.info'), join(directory, 'console.log')];
  return { directory, info, consoleLog, disk, unfinished: `${disk}.quarry` };
}

/** Ids become parts of paths. */
function checkId(id: string): string {
  if (UUID.test(id)) return id;
  throw new PlacerError('PLACER_BAD_REQUEST', `${JSON.stringify(id)} is not a UUID in lower case`);
}

/** The format of the instance's disk that Nova wrote to `disk.info`. Undefined if there is none yet. */
export async function diskFormatOf({ info }: InstanceFiles): Promise<string | undefined> {
  const text = await readFile(info, 'utf8').catch(ignoreMissing);
  const formats = fromJson(v.record(v.string(), v.string()), info)(text?.trim() || '{}');
  return Object.entries(formats).find(([path]) => path.endsWith('/disk'))?.[1];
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
export async function listInstances({ instancesPath }: Pick<NovaConfig, 'instancesPath'>): Promise<readonly string[]> {
  return ((await readdir(instancesPath).catch(ignoreMissing)) ?? []).filter((name) => UUID.test(name));
}

/** The instances of which a disk names this base file in its first cluster, where qcow2 has the backing file. */
export async function findInstancesOn(nova: Pick<NovaConfig, 'instancesPath'>, base: string): Promise<string[]> {
  const isOnBase = async (disk: string): Promise<boolean> => {
    await using file = await open(disk, 'r');
    return (await file.read(Buffer.alloc(4096), 0, 4096, 0)).buffer.includes(`/${basename(base)}`);
  };
  const found: string[] = [];
  for (const instance of await listInstances(nova)) {
    const { disk } = instanceFilesOf(nova, instance);
    const answers = await Promise.all([disk, `${disk}.rescue`].map((path) => isOnBase(path).catch(() => false)));
    if (answers.includes(true)) found.push(instance);
  }
  return found;
}

/** Maximum number of disks that are reported. Each costs a request to the Nova API. */
const MAX_FOUND_DISKS = 16;

/** Disks that a failed unshelve may have left: that of the instance `named`, and those that Nova has never started. */
export async function findDisks(
  nova: Pick<NovaConfig, 'instancesPath'>,
  named: string | undefined,
): Promise<readonly FoundDisk[]> {
  const found: FoundDisk[] = [];
  for (const instance of await listInstances(nova)) {
    const { disk, consoleLog } = instanceFilesOf(nova, instance);
    const state = instance === named || !(await exists(consoleLog)) ? await stateOf(disk) : undefined;
    if (state !== undefined) found.splice(instance === named ? 0 : found.length, 0, { instance, state });
  }
  return found.slice(0, MAX_FOUND_DISKS);
}

/** Deletes the files that a killed placer has left. */
export async function removeUnfinished(nova: NovaConfig): Promise<void> {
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
