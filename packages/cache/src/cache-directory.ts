import { chmod, readFile, readdir, rename, rm, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { errorCode, makeDirectory, syncDirectory } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { packId } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { CacheError, ioError, isDiskFull } from './errors.ts';

/**
 * Files of a cache:
 *   FORMAT          `quarry-cache 5`
 *   holder          the process that uses the cache, for an error message
 *   probe           exists for a moment, while the disk is tested
 *   index/          LevelDB with packs and images. Its lock protects the whole cache
 *   index.damaged/  the last index that could not be repaired
 *   packs/ab/       <id>.pack (sparse: each chunk at its offset) and <id>.descriptor
 *   images/         files of whole images, with chunks of their packs
 *   directories     other directories with such images, one in each line
 *   stages/         unfinished packs, deleted at the next start
 */
export interface CacheDirectory {
  readonly path: string;
  readonly index: string;
  readonly packs: string;
  readonly images: string;
  readonly stages: string;
}

const FORMAT = /^quarry-cache (\d{1,9})\n$/;
/** A cache with a lower number is emptied, and one with a higher number is refused. */
const VERSION = 5;
const OWN_NAMES = new Set(
  'FORMAT FORMAT.new holder probe index index.damaged packs images directories stages lost+found'.split(' '),
);
export const PRIVATE_DIRECTORY = 0o700;
export const PRIVATE_FILE = 0o600;

/**
 * Creates the directory if needed, and checks its version. Does not change files of other programs. LevelDB fails on a
 * file system that cannot sync a directory, so the index is in `spareIndex` then.
 */
export async function openCacheDirectory(path: string, spareIndex = ''): Promise<CacheDirectory> {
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
    if (!(await syncDirectory(path)) && spareIndex !== '') {
      await makeSpareIndex((parts.index = spareIndex));
    }
  } catch (error) {
    throw directoryError(error, path);
  }
  return { path, ...parts };
}

async function makeSpareIndex(path: string): Promise<void> {
  try {
    await makeDirectory(dirname(path), { mode: 0o755 });
    await makeDirectory(path, { mode: PRIVATE_DIRECTORY });
  } catch (error) {
    throw ioError(error, `the file system of the cache cannot sync a directory, and creating ${path}`);
  }
}

async function checkFormat(path: string): Promise<void> {
  const file = join(path, 'FORMAT');
  const text = await readFile(file, 'utf8').catch((error: unknown) => {
    if (errorCode(error) === 'ENOENT') return undefined;
    throw error;
  });
  // After a power cut, a new file may be empty, short or full of zeros.
  if (text === undefined || 'quarry-cache '.startsWith(text) || /^\0+$/.test(text))
    return await writeFormat(path, file);
  const version = FORMAT.exec(text)?.[1];
  if (version === undefined) {
    throw new CacheError('CACHE_UNUSABLE', `${file} does not belong to a Quarry cache. Choose another directory`, {
      details: { directory: path },
    });
  }
  if (Number(version) > VERSION) {
    throw new CacheError(
      'CACHE_VERSION',
      `the cache in ${path} has format ${version}, but this version of Quarry only supports ${VERSION}. Run the newer version, or choose another directory`,
      { details: { directory: path, found: Number(version), known: VERSION } },
    );
  }
}

interface OtherFormat {
  readonly path: string;
  readonly found: number;
  readonly known: number;
}

/** Undefined unless a later version wrote the cache in this directory. Only reads, and never rejects. */
export async function findNewerFormat(directory: string): Promise<OtherFormat | undefined> {
  // Opening the cache reports an unreadable file.
  const found = Number(FORMAT.exec(await readFile(join(directory, 'FORMAT'), 'utf8').catch(() => ''))?.[1]);
  return found > VERSION ? { path: directory, found, known: VERSION } : undefined;
}

/** Undefined unless the cache in this directory has an older format. Rejects if its file FORMAT cannot be read. */
export async function findOlderFormat(directory: string): Promise<OtherFormat | undefined> {
  const found = Number(FORMAT.exec(await readFile(join(directory, 'FORMAT'), 'utf8'))?.[1]);
  return found < VERSION ? { path: directory, found, known: VERSION } : undefined;
}

async function writeFormat(path: string, file: string): Promise<void> {
  const names = (await readdir(path)).filter((name) => !OWN_NAMES.has(name));
  if (names.length > 0) {
    throw new CacheError(
      'CACHE_UNUSABLE',
      `${path} has files of another program (${names.slice(0, 3).join(', ')}). Choose an empty directory for the cache`,
      { details: { directory: path } },
    );
  }
  await replaceFormat(file);
}

/** Writes the current version. The caller holds the lock. */
export async function markFormat({ path }: CacheDirectory): Promise<void> {
  await replaceFormat(join(path, 'FORMAT'));
  await syncDirectory(path);
}

async function replaceFormat(file: string): Promise<void> {
  await writeFile(`${file}.new`, `quarry-cache ${VERSION}\n`, { mode: PRIVATE_FILE, flush: true });
  await rename(`${file}.new`, file);
}

function directoryError(cause: unknown, path: string): CacheError {
  if (cause instanceof CacheError) return cause;
  if (isDiskFull(cause)) return ioError(cause, `creating a cache in ${path}`, { directory: path });
  const why: Readonly<Record<string, string>> = {
    EEXIST: 'is a file. Choose a directory',
    ENOTDIR: 'has a file in its path. Choose a directory',
    EACCES: 'is not writable for this user. Change its owner, or choose another directory',
    EPERM: 'does not belong to this user. Change its owner, or choose another directory',
    EROFS: 'is on a read-only file system. Remount it, or choose another directory',
  };
  const reason = why[errorCode(cause) ?? ''];
  if (reason === undefined) return ioError(cause, `opening ${path}`, { directory: path });
  return new CacheError('CACHE_UNUSABLE', `${path} ${reason}`, { cause, details: { directory: path } });
}

/** Writes the name of this process for error messages. Logs failures. */
export async function writeLockHolder(directory: CacheDirectory, logger: Logger): Promise<void> {
  try {
    await writeFile(join(directory.path, 'holder'), `${process.pid}\n`, { mode: PRIVATE_FILE });
  } catch (error) {
    logger.warn('could not save the process id in the cache', { directory: directory.path, error: errorCode(error) });
  }
}

export async function removeLockHolder(directory: CacheDirectory): Promise<void> {
  await rm(join(directory.path, 'holder'), { force: true });
}

export async function lockedError(directory: CacheDirectory, cause: unknown): Promise<CacheError> {
  // The message then names no process.
  const text = await readFile(join(directory.path, 'holder'), 'utf8').catch(() => '');
  const pid = /^(\d{1,10})\n$/.exec(text)?.[1];
  const who = pid === undefined ? 'another process' : `process ${pid}`;
  return new CacheError(
    'CACHE_LOCKED',
    `${who} uses the cache in ${directory.path}. Stop it, or choose another directory`,
    { cause, details: { directory: directory.path, pid: pid === undefined ? undefined : Number(pid) } },
  );
}

/** Returns the names in a directory, or none if it does not exist. */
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

/** Uses 256 directories, so that 100,000 packs have about 800 names in each. */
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

/** Suffix of the names that callers get for image files. */
export const TAKEN = '.taken';

/** The unit of `Stats.blocks`. */
export const BLOCK_BYTES = 512;

const UUID_LENGTH = 36;

/** The start of the paths of all files of an image in a directory. */
export function imageFilePrefix(directory: string, name: string): string {
  return join(directory, `${name}-`);
}

export function imageFile(prefix: string, uuid: string): string {
  return prefix + uuid + IMAGE;
}

export function prefixOfImageFile(path: string): string {
  return path.slice(0, -(UUID_LENGTH + IMAGE.length));
}

/** The `name` that `imageFilePrefix` has got. */
export function nameOfImageFile(path: string): string {
  return basename(prefixOfImageFile(path)).slice(0, -1);
}

export interface PackFileNames {
  readonly packs: ReadonlySet<PackId>;
  readonly descriptors: ReadonlySet<PackId>;
  /** Paths of all other files. */
  readonly others: readonly string[];
}

const NAME = /^([0-9a-f]{64})\.(pack|descriptor)$/;

/** Lists the files below `packs` by their names. */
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
