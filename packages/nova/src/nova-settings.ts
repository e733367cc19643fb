/** Reads the configuration files of nova-compute. */
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode } from '@quarry/runtime';

/** Where nova-compute finds its settings: in these files, and in those of the directories. Later ones win. */
const FILES = ['usr/share/nova/nova-dist.conf', 'etc/nova/nova.conf', 'etc/nova/nova-compute.conf'];
const DIRECTORIES = ['etc/nova/nova.conf.d', 'etc/nova/nova-compute.conf.d'];

export interface NovaFiles {
  readonly texts: readonly string[];
  /** Files and directories that could not be read, each with the reason. The settings in them are unknown. */
  readonly unreadable: readonly string[];
}

/** Reads `files`. Without them, reads those of the usual files below `root` that exist. */
export async function readNovaFiles({
  files,
  root = '/',
}: {
  readonly files?: readonly string[] | undefined;
  readonly root?: string;
}): Promise<NovaFiles> {
  const unreadable: string[] = [];
  const texts: string[] = [];
  const onUnreadable = (path: string, error: unknown): void => {
    const code = errorCode(error) ?? String(error);
    if (code !== 'ENOENT' || files) unreadable.push(`${path} (${code})`);
  };
  for (const file of files ?? (await usualFiles(root, onUnreadable)))
    try {
      texts.push(await readFile(file, 'utf8'));
    } catch (error) {
      onUnreadable(file, error);
    }
  return { texts, unreadable };
}

async function usualFiles(root: string, onUnreadable: (path: string, error: unknown) => void): Promise<string[]> {
  const files = FILES.map((file) => join(root, file));
  for (const directory of DIRECTORIES.map((name) => join(root, name)))
    try {
      files.push(...(await filesIn(directory)));
    } catch (error) {
      onUnreadable(directory, error);
    }
  return files;
}

async function filesIn(directory: string): Promise<readonly string[]> {
  const names = await readdir(directory);
  return names
    .filter((name) => name.endsWith('.conf'))
    .toSorted()
    .map((name) => join(directory, name));
}

/** Returns the values by `section.name`. Later texts win. */
export function parseNovaSettings(texts: readonly string[]): ReadonlyMap<string, string> {
  return new Map(texts.flatMap(parseIni));
}

/** Settings as `section.name` and value, in their order. Lines that continue a value are left out. */
function parseIni(text: string): (readonly [string, string])[] {
  let section = 'DEFAULT';
  const settings: (readonly [string, string])[] = [];
  for (const line of text.split(/\r?\n/)) {
    const [, title] = /^\[(.+?)\]/.exec(line) ?? [];
    const [, name, value = ''] = /^([^\s#;=:][^=:]*?)\s*[=:]\s*(.*?)\s*$/.exec(line) ?? [];
    if (title !== undefined) section = title;
    else if (name !== undefined) settings.push([`${section}.${name}`, value]);
  }
  return settings;
}
