/** Reads the configuration files of nova-compute. */
import { constants } from 'node:fs';
import { open, readdir } from 'node:fs/promises';
import { isAbsolute, join } from 'node:path';
import { errorCode, messageOf } from '@quarry/runtime';
import type { NovaProcess } from './nova-process.ts';

/** The default configuration files and directories of nova-compute. Later files override earlier ones. */
const FILES = ['usr/share/nova/nova-dist.conf', 'etc/nova/nova.conf', 'etc/nova/nova-compute.conf'];
const DIRECTORIES = ['etc/nova/nova.conf.d', 'etc/nova/nova-compute.conf.d'];
/** About 20 times the size of Nova's fully commented sample configuration. */
const MAX_FILE_BYTES = 4 * 2 ** 20;

export interface NovaFiles {
  readonly texts: readonly string[];
  /** The files and directories that could not be read, each with the reason. Any settings in them are unknown. */
  readonly unreadable: readonly string[];
}

/** A configuration file or a directory of such files. A default location is allowed to be missing. */
interface Source {
  readonly path: string;
  readonly isDirectory: boolean;
  readonly isDefault: boolean;
}

const defaultSources = (paths: readonly string[], isDirectory: boolean): Source[] =>
  paths.map((path) => ({ path, isDirectory, isDefault: true }));

/** Reads `files` if given. Otherwise reads the default configuration files that exist under `root`. */
export function readNovaFiles({
  files,
  root = '/',
}: {
  readonly files?: readonly string[] | undefined;
  readonly root?: string;
}): Promise<NovaFiles> {
  if (files) return readSources(files.map((path) => ({ path, isDirectory: false, isDefault: false })));
  return readSources(below(root, [...defaultSources(FILES, false), ...defaultSources(DIRECTORIES, true)]));
}

/**
 * Reads the configuration of a running nova-compute, in the same order as oslo.config. Settings from the process's
 * environment come last.
 */
export async function readFilesOfProcess({ directory, args }: NovaProcess): Promise<NovaFiles> {
  const named = [...args.join('\0').matchAll(/\0--config-(file|dir)[=\0]([^\0]+)/g)].map(([, kind, path = '']) => ({
    path: join(isAbsolute(path) ? 'root' : 'cwd', path),
    isDirectory: kind === 'dir',
    isDefault: false,
  }));
  const defaults = [...defaultSources(FILES, false), ...defaultSources(DIRECTORIES, true)].filter(
    (source) => !named.some(({ isDirectory }) => isDirectory === source.isDirectory),
  );
  const files = await readSources(below(directory, [...below('root', defaults), ...named]));
  const environment = await readSources([{ path: join(directory, 'environ'), isDirectory: false, isDefault: false }]);
  return {
    texts: [...files.texts, ...environment.texts.flatMap(settingsIn)],
    unreadable: [...files.unreadable, ...environment.unreadable],
  };
}

/**
 * Converts environment variables to INI text. For example, `OS_GLANCE__API_SERVERS` sets `api_servers` in `[glance]`.
 */
function settingsIn(environment: string): string[] {
  return environment.split('\0').flatMap((variable) => {
    const [, section, name = '', value] = /^OS_(\w+?)__(\w+)=(.*)$/.exec(variable) ?? [];
    if (section === undefined) return [];
    return [`[${section === 'DEFAULT' ? section : section.toLowerCase()}]\n${name.toLowerCase()} = ${value}`];
  });
}

function below(root: string, sources: readonly Source[]): Source[] {
  return sources.map((source) => ({ ...source, path: join(root, source.path) }));
}

async function readSources(sources: readonly Source[]): Promise<NovaFiles> {
  const unreadable: string[] = [];
  const texts: string[] = [];
  for (const { path, isDirectory, isDefault } of sources) {
    const report = (file: string, error: unknown): [] => {
      const code = errorCode(error) ?? messageOf(error);
      if (code !== 'ENOENT' || !isDefault) unreadable.push(`${file} (${code})`);
      return [];
    };
    for (const file of isDirectory ? await filesIn(path).catch((error: unknown) => report(path, error)) : [path])
      try {
        texts.push(await readSettingsFile(file));
      } catch (error) {
        report(file, error);
      }
  }
  return { texts, unreadable };
}

/**
 * Reads only regular files of limited size, because a process that impersonates nova-compute could specify a pipe or an
 * endless file as its configuration.
 */
async function readSettingsFile(path: string): Promise<string> {
  await using file = await open(path, constants.O_NONBLOCK);
  const found = await file.stat();
  if (!found.isFile() || found.size > MAX_FILE_BYTES) throw new Error('not a configuration file');
  return await file.readFile('utf8');
}

async function filesIn(directory: string): Promise<readonly string[]> {
  const names = await readdir(directory);
  return names
    .filter((name) => name.endsWith('.conf'))
    .toSorted()
    .map((name) => join(directory, name));
}

/** Returns the values keyed by `section.name`. Later texts override earlier ones. */
export function parseNovaSettings(texts: readonly string[]): ReadonlyMap<string, string> {
  return new Map(texts.flatMap(parseIni));
}

/** Returns pairs of `section.name` and value in file order, without enclosing quotes. Continuation lines are ignored. */
function parseIni(text: string): (readonly [string, string])[] {
  let section = 'DEFAULT';
  const settings: (readonly [string, string])[] = [];
  for (const line of text.split(/\r?\n/)) {
    const [, title] = /^\[(.+?)\]/.exec(line) ?? [];
    const [, name, value = ''] = /^([^\s#;=:][^=:]*?)\s*[=:]\s*(.*?)\s*$/.exec(line) ?? [];
    if (title !== undefined) section = title;
    else if (name !== undefined) settings.push([`${section}.${name}`, value.replace(/^(["'])(.*)\1$/, '$2')]);
  }
  return settings;
}
