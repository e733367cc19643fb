import { chmod, readFile, readdir, rename, rm, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { errorCode, makeDirectory, syncDirectory } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { packId } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { CacheError, ioError, isDiskFull } from './errors.ts';

/**
 * Layout of a cache directory:
 *   FORMAT          `quarry-cache 5`
 *   holder          PID of the process that has the cache open, used in the lock error message
 *   probe           temporary file for the disk health check
 *   index/          LevelDB database of packs and images. Its lock protects the entire cache
 *   index.damaged/  the most recent index that could not be repaired
 *   packs/ab/       <id>.pack (a sparse file with each chunk at its offset) and <id>.descriptor
 *   images/         full image files, which also store chunks of their packs
 *   directories     other directories that contain image files, one per line
 *   stages/         partially written packs, deleted at the next startup
 */
export interface CacheDirectory {
  readonly path: string;
  readonly index: string;
  readonly packs: string;
  readonly images: string;
  readonly stages: string;
}

const FORMAT = /^quarry-cache (\d{1,9})\n$/;
/** The on-disk format version. A cache with any other version is rejected, and no release wrote an older one. */
const VERSION = 5;
const OWN_NAMES = new Set(
  'FORMAT FORMAT.new holder probe index index.damaged packs images directories stages lost+found'.split(' '),
);
export const PRIVATE_DIRECTORY = 0o700;
export const PRIVATE_FILE = 0o600;

/**
 * Creates the cache directory if necessary and checks its format version, without modifying other programs' files.
 * LevelDB fails on a file system that cannot sync directories, so in that case the index is placed in `fallbackIndex`.
 */
export async function openCacheDirectory(path: string, fallbackIndex = ''): Promise<CacheDirectory> {
  const parts = {
    index: join(path, 'index'),
    packs: join(path, 'packs'),
    images: join(path, 'images'),
    stages: join(path, 'stages'),
  };
  try {
    await makeDirectory(path, { mode: PRIVATE_DIRECTORY });
    await checkFormat(path);
    await chmod(path, PRIVATE_DIRECTORY);
    for (const part of Object.values(parts)) await makeDirectory(part, { mode: PRIVATE_DIRECTORY });
    if (!(await syncDirectory(path)) && fallbackIndex !== '') {
      await createFallbackIndex((parts.index = fallbackIndex));
    }
  } catch (error) {
    throw directoryError(error, path);
  }
  return { path, ...parts };
}

async function createFallbackIndex(path: string): Promise<void> {
  try {
    await makeDirectory(dirname(path), { mode: 0o755 });
    await makeDirectory(path, { mode: PRIVATE_DIRECTORY });
  } catch (error) {
    throw ioError(
      error,
      `the cache's file system cannot sync directories, and creating the fallback index directory ${path}`,
    );
  }
}

async function checkFormat(path: string): Promise<void> {
  const file = join(path, 'FORMAT');
  const text = await readFile(file, 'utf8').catch((error: unknown) => {
    if (errorCode(error) === 'ENOENT') return undefined;
    throw error;
  });
  // After a power failure, a newly created FORMAT file may be empty, truncated or filled with zeros.
  if (text === undefined || 'quarry-cache '.startsWith(text) || /^\0+$/.test(text))
    return await writeFormat(path, file);
  const version = FORMAT.exec(text)?.[1];
  if (version === undefined) {
    throw new CacheError('CACHE_UNUSABLE', `${file} does not belong to a Quarry cache. Choose another directory`, {
      details: { directory: path },
    });
  }
  if (Number(version) !== VERSION) {
    throw new CacheError(
      'CACHE_VERSION',
      `the cache in ${path} has format version ${version}, but this release of Quarry supports only version ${VERSION}. Run the release that wrote it, or choose another directory with --data`,
      { details: { directory: path, found: Number(version), known: VERSION } },
    );
  }
}

export interface OtherFormat {
  readonly path: string;
  readonly found: number;
  readonly known: number;
}

/**
 * Returns the format versions if the cache in this directory has another format, and undefined otherwise. Does not
 * modify anything and never rejects.
 */
export async function findOtherFormat(directory: string): Promise<OtherFormat | undefined> {
  // An unreadable FORMAT file is reported later, when the cache is opened.
  const found = Number(FORMAT.exec(await readFile(join(directory, 'FORMAT'), 'utf8').catch(() => ''))?.[1] ?? VERSION);
  return found === VERSION ? undefined : { path: directory, found, known: VERSION };
}

async function writeFormat(path: string, file: string): Promise<void> {
  const names = (await readdir(path)).filter((name) => !OWN_NAMES.has(name));
  if (names.length > 0) {
    throw new CacheError(
      'CACHE_UNUSABLE',
      `${path} contains files that do not belong to Quarry (${names.slice(0, 3).join(', ')}). Choose an empty directory for the cache`,
      { details: { directory: path } },
    );
  }
  await writeFile(`${file}.new`, `quarry-cache ${VERSION}\n`, { mode: PRIVATE_FILE, flush: true });
  await rename(`${file}.new`, file);
}

function directoryError(cause: unknown, path: string): CacheError {
  if (cause instanceof CacheError) return cause;
  if (isDiskFull(cause)) return ioError(cause, `creating a cache in ${path}`, { directory: path });
  const why: Readonly<Record<string, string>> = {
    EEXIST: 'is a file. Choose a directory',
    ENOTDIR: 'has a path component that is a file. Choose a directory',
    EACCES: 'is not writable by this user. Change its owner, or choose another directory with --data',
    EPERM: 'is not owned by this user. Change its owner, or choose another directory with --data',
    EROFS: 'is on a read-only file system. Remount it, or choose another directory with --data',
  };
  const reason = why[errorCode(cause) ?? ''];
  if (reason === undefined) return ioError(cause, `opening ${path}`, { directory: path });
  return new CacheError('CACHE_UNUSABLE', `${path} ${reason}`, { cause, details: { directory: path } });
}

/** Records this process's PID so that a lock error can identify the lock holder. Failures are only logged. */
export async function writeLockHolder(directory: CacheDirectory, logger: Logger): Promise<void> {
  try {
    await writeFile(join(directory.path, 'holder'), `${process.pid}\n`, { mode: PRIVATE_FILE });
  } catch (error) {
    logger.warn("could not write the process ID to the cache's holder file", {
      directory: directory.path,
      error: errorCode(error),
    });
  }
}

export async function removeLockHolder(directory: CacheDirectory): Promise<void> {
  await rm(join(directory.path, 'holder'), { force: true });
}

export async function lockedError(directory: CacheDirectory, cause: unknown): Promise<CacheError> {
  // If the holder file is unreadable, the message omits the PID.
  const text = await readFile(join(directory.path, 'holder'), 'utf8').catch(() => '');
  const pid = /^(\d{1,10})\n$/.exec(text)?.[1];
  const who = pid === undefined ? 'another process' : `process ${pid}`;
  return new CacheError(
    'CACHE_LOCKED',
    `${who} is using the cache in ${directory.path}. Stop it, or choose another directory with --data`,
    { cause, details: { directory: directory.path, pid: pid === undefined ? undefined : Number(pid) } },
  );
}

/** Lists the entries of a directory. Returns an empty array if the directory does not exist. */
export async function namesIn(path: string): Promise<string[]> {
  try {
    return await readdir(path);
  } catch (error) {
    if (errorCode(error) === 'ENOENT' || errorCode(error) === 'ENOTDIR') return [];
    throw error;
  }
}

/** Returns the size of a file, or undefined if it does not exist. */
export async function fileBytes(path: string): Promise<number | undefined> {
  try {
    return (await stat(path)).size;
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return undefined;
    throw error;
  }
}

/** Packs are sharded over 256 subdirectories, so 100,000 packs result in about 800 entries per subdirectory. */
export function packDirectory(packs: string, id: PackId): string {
  return join(packs, id.slice(0, 2));
}

export function packFile(packs: string, id: PackId): string {
  return join(packDirectory(packs, id), `${id}.pack`);
}

export function descriptorFile(packs: string, id: PackId): string {
  return join(packDirectory(packs, id), `${id}.descriptor`);
}

/** Suffix of image files. */
export const IMAGE = '.image';

/** Suffix of the temporary hard links through which image files are handed over to callers. */
export const TAKEN = '.taken';

/** The unit of `Stats.blocks`. */
export const BLOCK_BYTES = 512;

const UUID_LENGTH = 36;

/** Returns the path prefix shared by all files of one image in a directory. */
export function imageFilePrefix(directory: string, name: string): string {
  return join(directory, `${name}-`);
}

export function imageFile(prefix: string, uuid: string): string {
  return prefix + uuid + IMAGE;
}

export function prefixOfImageFile(path: string): string {
  return path.slice(0, -(UUID_LENGTH + IMAGE.length));
}

/** Recovers the image name that was passed to `imageFilePrefix` from an image file's path. */
export function nameOfImageFile(path: string): string {
  return basename(prefixOfImageFile(path)).slice(0, -1);
}

export interface PackFileNames {
  readonly packs: ReadonlySet<PackId>;
  readonly descriptors: ReadonlySet<PackId>;
  /** Paths of files that are neither pack files nor descriptors. */
  readonly others: readonly string[];
}

const NAME = /^([0-9a-f]{64})\.(pack|descriptor)$/;

/** Lists the files under `packs` and classifies them by file name. */
export async function listPackFiles(packs: string): Promise<PackFileNames> {
  const found = { packs: new Set<PackId>(), descriptors: new Set<PackId>(), others: new Array<string>() };
  for (const directory of await namesIn(packs)) {
    const isOurs = /^[0-9a-f]{2}$/.test(directory);
    if (!isOurs) found.others.push(join(packs, directory));
    for (const name of isOurs ? await namesIn(join(packs, directory)) : []) {
      const [, hex = '', kind] = NAME.exec(name) ?? [];
      if (!hex.startsWith(directory) || hex === '') found.others.push(join(packs, directory, name));
      else (kind === 'pack' ? found.packs : found.descriptors).add(packId(hex));
    }
  }
  return found;
}
