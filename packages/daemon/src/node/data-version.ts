/**
 * Prevents this version from using a data directory that a newer version has modified. Any release that writes
 * something an older release would misread must increment the cache format or that file's `version` field.
 */
import { readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { printable, replaceFile, syncDirectory } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import type { findNewerFormat } from '@quarry/cache';
import * as v from 'valibot';
import { version } from '../version.ts';

/** Records the version of Quarry that last used the directory. */
const VERSION_FILE = 'last-version';
/** The directories that contain state files with a `version` field. */
const STATE_FOLDERS = ['.', 'watch'];
const STATE_VERSION = 1;
/**
 * Data directory entries that refer to packs or images in the cache, and are deleted along with it. Lazy files are not
 * included, because guests still read them and each has its own copy of the record and manifest.
 */
const CACHE_DEPENDENT_STATE = ['watch'];

type NewerFormat = Awaited<ReturnType<typeof findNewerFormat>>;

/**
 * Returns an error message for the operator if the cache or a state file has a newer format than this version supports.
 * Modifies nothing, and leaves disk errors to the components that use the files.
 */
export async function explainNewerData(directory: string, newerCache: NewerFormat): Promise<string | undefined> {
  const newer = newerCache ?? (await findNewerState(directory));
  if (!newer) return undefined;
  const last = printable((await readOrEmpty(join(directory, VERSION_FILE))).trim().slice(0, 64));
  const writer = last === '' || last === version ? 'a newer version of Quarry' : `Quarry ${last}`;
  return (
    `${writer} wrote ${newer.path} in format ${newer.found}, but Quarry ${version} can only read format ` +
    `${newer.known}. Nothing was changed. Reinstall the newer version, or use an empty data directory with the ` +
    'same *.key files'
  );
}

/**
 * Deletes the state that refers to the cache. Call this while holding the cache lock, after a cache in an older format
 * has been emptied.
 */
export async function removeCacheDependentState(directory: string): Promise<void> {
  for (const name of CACHE_DEPENDENT_STATE) await rm(join(directory, name), { recursive: true, force: true });
  await syncDirectory(directory);
}

/**
 * Records this version in the data directory. Call this while holding the cache lock. Failures are ignored, because the
 * file only improves an error message.
 */
export async function saveVersion(directory: string): Promise<void> {
  const path = join(directory, VERSION_FILE);
  const text = `${version}\n`;
  if ((await readOrEmpty(path)) !== text) await replaceFile(path, text).catch(() => {}); // retried on the next start
}

async function findNewerState(directory: string): Promise<NewerFormat> {
  for (const folder of STATE_FOLDERS) {
    // The directory may not exist. Other errors are reported by the component that owns it.
    const names = await readdir(join(directory, folder)).catch(() => []);
    for (const path of names.filter((name) => name.endsWith('.json')).map((name) => join(directory, folder, name))) {
      // A corrupt file is reported by the component that owns it.
      const found = tryJson(v.object({ version: v.number() }), await readOrEmpty(path))?.version ?? 0;
      if (found > STATE_VERSION) return { path, found, known: STATE_VERSION };
    }
  }
  return undefined;
}

/** Ignores errors, because the component that owns a file reports why it cannot be read. */
function readOrEmpty(path: string): Promise<string> {
  return readFile(path, 'utf8').catch(() => ''); // a new data directory has no such file
}
