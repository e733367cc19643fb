import { accessSync, constants, existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf, readTextFile } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import { parse } from 'smol-toml';
import { ConfigError } from './config.ts';

/** The configuration files installed by the distribution packages. */
export const packagedConfig = { node: '/etc/quarry/quarry.toml', seeder: '/etc/quarry/seeder.toml' } as const;

/** Returns the packaged configuration file for a role, or undefined if it is missing or not readable by this user. */
export function findPackagedConfig(role: Role): string | undefined {
  return findConfig(packagedConfig[role]);
}

/** Returns `file` if it or its drop-in directory is readable. */
export function findConfig(file: string): string | undefined {
  return isReadable(file) || isReadable(dropInsOf(file)) ? file : undefined;
}

/** Returns the drop-in directory for a configuration file, such as `quarry.d` for `quarry.toml`. */
export function dropInsOf(file: string): string {
  return `${file.replace(/[.]toml$/, '')}.d`;
}

/** The contents of a drop-in file that is about to be written. */
export interface DraftFile {
  readonly path: string;
  readonly sections: Readonly<Record<string, unknown>>;
}

/**
 * Lists the configuration file followed by its drop-in files, sorted by name. Later files override earlier ones. The
 * main file is optional if the drop-in directory exists. With `draftPath`, the result is as if that drop-in existed.
 * @throws ConfigError CONFIG_UNREADABLE
 */
export function layersOf(file: string, draftPath?: string): readonly string[] {
  const directory = dropInsOf(file);
  const hasDropIns = existsSync(directory);
  if (!hasDropIns && draftPath === undefined) return [file];
  const names = hasDropIns ? listDropIns(directory).filter((name) => name.endsWith('.toml')) : [];
  const dropIns = new Set(names.map((name) => join(directory, name)));
  if (draftPath !== undefined) dropIns.add(draftPath);
  return [...(existsSync(file) ? [file] : []), ...[...dropIns].toSorted()];
}

function listDropIns(path: string): string[] {
  try {
    return readdirSync(path);
  } catch (cause) {
    const message = `cannot read the settings in ${path}: ${messageOf(cause)}. The Quarry user must be able to list this directory`;
    throw new ConfigError('CONFIG_UNREADABLE', message, { cause, details: { path } });
  }
}

export function isReadable(path: string): boolean {
  try {
    accessSync(path, constants.R_OK);
    return true;
  } catch {
    return false; // missing, or not readable by this user
  }
}

/**
 * Reads and parses a TOML file. `what` describes the file in error messages.
 * @throws ConfigError CONFIG_UNREADABLE
 */
export function readToml(path: string, what: string): Record<string, unknown> {
  let text: string | undefined;
  try {
    text = readTextFile(path, { allowPipe: true });
    return parse(text);
  } catch (cause) {
    const problem = text === undefined ? `cannot read ${what} ${path}` : `${path} is not valid TOML`;
    const [reason, ...lines] = messageOf(cause).split(/\n+/).filter(Boolean); // the parser quotes the bad line
    throw new ConfigError('CONFIG_UNREADABLE', `${problem}: ${reason}`, { cause, details: { path, lines } });
  }
}
