/** Reads the configuration files of nova-compute. */
import { readdir, readFile, stat } from 'node:fs/promises';
import { isAbsolute, join } from 'node:path';
import { errorCode, messageOf, readTextFile } from '@quarry/runtime';
import type { NovaProcess } from './nova-process.ts';
import { findSyntaxError, settingsInEnvironment } from './oslo-config.ts';

/** RDO's packages add this file to the defaults. */
const DISTRIBUTION_FILE = 'usr/share/nova/nova-dist.conf';
/** The default configuration files and directories of nova-compute. Later files override earlier ones. */
const DEFAULT_NAMES = ['nova.conf', 'nova-compute.conf', 'nova.conf.d', 'nova-compute.conf.d'];

type Environment = Readonly<Record<string, string>>;

export interface NovaFiles {
  readonly texts: readonly string[];
  /** The files and directories that could not be read or parsed, each with the reason. Their settings are unknown. */
  readonly unreadable: readonly string[];
  /** The environment variables of nova-compute, if it is running. */
  readonly environment?: Environment;
}

/** A configuration file or a directory of such files. A default location is allowed to be missing. */
interface Source {
  readonly path: string;
  readonly isDirectory: boolean;
  readonly isDefault: boolean;
}

/** Like oslo.config, looks for each default name in several directories below `root`, and uses the first match. */
async function findDefaultSources(root: string, { HOME, SNAP_COMMON, SNAP }: Environment = {}): Promise<Source[]> {
  const ofSnap = [SNAP_COMMON, SNAP].flatMap((snap) => (snap ? join(snap, 'etc/nova') : []));
  const directories = [...(HOME ? [join(HOME, '.nova'), HOME] : []), 'etc/nova', 'etc', ...ofSnap];
  const findPath = async (name: string): Promise<string> => {
    const paths = directories.map((directory) => join(root, directory, name));
    const found = await Promise.all(paths.map((path) => stat(path).catch(() => undefined))); // most do not exist
    // Without a match, reading the usual path reveals whether it is missing or inaccessible.
    return paths.find((_, index) => found[index]) ?? join(root, 'etc/nova', name);
  };
  const paths = [join(root, DISTRIBUTION_FILE), ...(await Promise.all(DEFAULT_NAMES.map(findPath)))];
  return paths.map((path) => ({ path, isDirectory: path.endsWith('.d'), isDefault: true }));
}

/** Reads `files` if given. Otherwise reads the default configuration files that exist under `root`. */
export async function readNovaFiles({
  files,
  root = '/',
}: {
  readonly files?: readonly string[] | undefined;
  readonly root?: string;
}): Promise<NovaFiles> {
  if (files) return await readSources(files.map((path) => ({ path, isDirectory: false, isDefault: false })));
  return await readSources(await findDefaultSources(root));
}

/**
 * Reads the configuration of a running nova-compute, in the same order as oslo.config. Settings from the process's
 * environment come last.
 */
export async function readFilesOfProcess({ directory, args }: NovaProcess): Promise<NovaFiles> {
  const named = [...args.join('\0').matchAll(/\0--config-(file|dir)[=\0]([^\0]+)/g)].map(([, kind, path = '']) => ({
    path: join(directory, isAbsolute(path) ? 'root' : 'cwd', path),
    isDirectory: kind === 'dir',
    isDefault: false,
  }));
  const environ = join(directory, 'environ');
  const unreadable: string[] = [];
  const variables = await readFile(environ, 'utf8').catch((error: unknown) => {
    unreadable.push(`${environ} (${errorCode(error) ?? messageOf(error)})`);
    return '';
  });
  const environment: Environment = Object.fromEntries(
    variables
      .split('\0')
      .map((one) => one.split(/=(.*)/s, 2))
      .filter((pair) => pair.length === 2),
  );
  const defaults = (await findDefaultSources(join(directory, 'root'), environment)).filter(
    (source) => !named.some(({ isDirectory }) => isDirectory === source.isDirectory),
  );
  const files = await readSources([...defaults, ...named]);
  return {
    texts: [...files.texts, ...settingsInEnvironment(environment)],
    unreadable: [...files.unreadable, ...unreadable],
    environment,
  };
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
        // No pipes, because a process that impersonates nova-compute could name one as its configuration.
        const text = readTextFile(file);
        const syntaxError = findSyntaxError(text);
        if (syntaxError === undefined) texts.push(text);
        else unreadable.push(`${file} (Nova cannot start with it: ${syntaxError})`);
      } catch (error) {
        report(file, error);
      }
  }
  return { texts, unreadable };
}

async function filesIn(directory: string): Promise<readonly string[]> {
  const names = await readdir(directory);
  return names
    .filter((name) => name.endsWith('.conf') && !name.startsWith('.'))
    .toSorted()
    .map((name) => join(directory, name));
}
