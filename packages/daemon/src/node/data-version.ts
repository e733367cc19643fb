/**
 * Keeps this program away from a data directory that a later version has changed. A version that writes anything there
 * which its predecessor would misread must first raise the format of the cache, or the `version` of that file.
 */
import { readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { printable, replaceFile, syncDirectory } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import type { findNewerFormat } from '@quarry/cache';
import * as v from 'valibot';
import { version } from '../version.ts';

/** Names the version of Quarry that used the directory last. */
const VERSION_FILE = 'last-version';
/** The folders with state files that have a field `version`. */
const STATE_FOLDERS = ['.', 'watch'];
const STATE_VERSION = 1;
/**
 * The state that refers to packs or images in the cache. Lazy files are not in this list: guests still read them, and
 * their state has its own record and manifest.
 */
const STATE_OF_CACHE = ['watch'];

type NewerFormat = Awaited<ReturnType<typeof findNewerFormat>>;

/**
 * The message for the operator if the cache or a state file is newer than this program. Only reads. Errors of the disk
 * are left to the parts that use the files.
 */
export async function explainNewerData(directory: string, newerCache: NewerFormat): Promise<string | undefined> {
  const newer = newerCache ?? (await findNewerState(directory));
  if (!newer) return undefined;
  const last = printable((await readOrEmpty(join(directory, VERSION_FILE))).trim().slice(0, 64));
  const writer = last === '' || last === version ? 'a newer version of Quarry' : `Quarry ${last}`;
  return (
    `${writer} wrote ${newer.path} in format ${newer.found}, but Quarry ${version} only reads format ${newer.known}. ` +
    'Nothing was changed. Install the newer version again, or use an empty data directory with the same *.key files'
  );
}

/** Call it with the lock of the cache, when a cache of an older format has been emptied. */
export async function removeStateOfCache(directory: string): Promise<void> {
  for (const name of STATE_OF_CACHE) await rm(join(directory, name), { recursive: true, force: true });
  await syncDirectory(directory);
}

/** Call it with the lock of the cache. The file only improves an error message, so a failure is ignored. */
export async function saveVersion(directory: string): Promise<void> {
  const path = join(directory, VERSION_FILE);
  const text = `${version}\n`;
  if ((await readOrEmpty(path)) !== text) await replaceFile(path, text).catch(() => {}); // the next start tries again
}

async function findNewerState(directory: string): Promise<NewerFormat> {
  for (const folder of STATE_FOLDERS) {
    // A folder may be missing. The part that owns it reports other errors.
    const names = await readdir(join(directory, folder)).catch(() => []);
    for (const path of names.filter((name) => name.endsWith('.json')).map((name) => join(directory, folder, name))) {
      // The owner of a damaged file reports it.
      const found = tryJson(v.object({ version: v.number() }), await readOrEmpty(path))?.version ?? 0;
      if (found > STATE_VERSION) return { path, found, known: STATE_VERSION };
    }
  }
  return undefined;
}

/** The part that owns a file reports why it cannot be read. */
function readOrEmpty(path: string): Promise<string> {
  return readFile(path, 'utf8').catch(() => ''); // a new data directory has no such file
}
