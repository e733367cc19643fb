/**
 * Prevents this version from modifying a data directory whose format it does not know. Any release that writes something
 * an older release would misread must increment the cache format or that file's `version` field, and migrate old data.
 */
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { printable, replaceFile } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import type { OtherFormat } from '@quarry/cache';
import * as v from 'valibot';
import { version } from '../version.ts';

/** Records the version of Quarry that last used the directory. */
const VERSION_FILE = 'last-version';
/** The directories that contain state files with a `version` field. */
const STATE_FOLDERS = ['.', 'watch'];
const STATE_VERSION = 1;

/**
 * Returns an error message for the operator if the cache or a state file has a format that this version does not support.
 * Modifies nothing, and leaves disk errors to the components that use the files.
 */
export async function explainOtherFormat(
  directory: string,
  cache: OtherFormat | undefined,
): Promise<string | undefined> {
  const other = cache ?? (await findOtherState(directory));
  if (!other) return undefined;
  const last = printable((await readOrEmpty(join(directory, VERSION_FILE))).trim().slice(0, 64));
  const age = other.found > other.known ? 'newer' : 'older';
  const writer =
    last === '' || last === version ? `${age === 'newer' ? 'a' : 'an'} ${age} version of Quarry` : `Quarry ${last}`;
  return (
    `${writer} wrote ${other.path} in format ${other.found}, but Quarry ${version} can only read format ` +
    `${other.known}. Nothing was changed. Reinstall the ${age} version, or use an empty data directory with the ` +
    'same *.key files'
  );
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

async function findOtherState(directory: string): Promise<OtherFormat | undefined> {
  for (const folder of STATE_FOLDERS) {
    // The directory may not exist. Other errors are reported by the component that owns it.
    const names = await readdir(join(directory, folder)).catch(() => []);
    for (const path of names.filter((name) => name.endsWith('.json')).map((name) => join(directory, folder, name))) {
      // A corrupt file is reported by the component that owns it.
      const found = tryJson(v.object({ version: v.number() }), await readOrEmpty(path))?.version ?? STATE_VERSION;
      if (found !== STATE_VERSION) return { path, found, known: STATE_VERSION };
    }
  }
  return undefined;
}

/** Ignores errors, because the component that owns a file reports why it cannot be read. */
function readOrEmpty(path: string): Promise<string> {
  return readFile(path, 'utf8').catch(() => ''); // a new data directory has no such file
}
