import { accessSync, constants, existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import { parse } from 'smol-toml';
import { ConfigError } from './config.ts';

/** The configuration files that the packages install. */
export const packagedConfig = { node: '/etc/quarry/quarry.toml', seeder: '/etc/quarry/seeder.toml' } as const;

/** The packaged configuration file of a role. Undefined if this host has none, or this user may not read it. */
export function findPackagedConfig(role: Role): string | undefined {
  return findConfig(packagedConfig[role]);
}

/** The file, if it or the directory beside it can be read. */
export function findConfig(file: string): string | undefined {
  return isReadable(file) || isReadable(dropInsOf(file)) ? file : undefined;
}

/** The directory for more settings beside a configuration file: `quarry.d` for `quarry.toml`. */
export function dropInsOf(file: string): string {
  return `${file.replace(/[.]toml$/, '')}.d`;
}

/**
 * Lists the file, then its drop-in files sorted by name. Later files win. If the drop-in directory exists, the file
 * itself may be missing.
 * @throws ConfigError CONFIG_UNREADABLE
 */
export function layersOf(file: string): readonly string[] {
  const directory = dropInsOf(file);
  if (!existsSync(directory)) return [file];
  const more = listDropIns(directory).filter((name) => name.endsWith('.toml'));
  return [...(existsSync(file) ? [file] : []), ...more.toSorted().map((name) => join(directory, name))];
}

function listDropIns(path: string): string[] {
  try {
    return readdirSync(path);
  } catch (cause) {
    const message = `cannot read the settings in ${path}: ${messageOf(cause)}. The user of Quarry must be able to list this directory`;
    throw new ConfigError('CONFIG_UNREADABLE', message, { cause, details: { path } });
  }
}

export function isReadable(path: string): boolean {
  try {
    accessSync(path, constants.R_OK);
    return true;
  } catch {
    return false; // missing, or not for this user
  }
}

/** `what` names the file in messages. @throws ConfigError CONFIG_UNREADABLE */
export function readToml(path: string, what: string): Record<string, unknown> {
  let text: string | undefined;
  try {
    text = readFileSync(path, 'utf8');
    return parse(text);
  } catch (cause) {
    const problem = text === undefined ? `cannot read ${what} ${path}` : `${path} is not TOML`;
    const [reason, ...lines] = messageOf(cause).split(/\n+/).filter(Boolean); // the parser quotes the wrong line
    throw new ConfigError('CONFIG_UNREADABLE', `${problem}: ${reason}`, { cause, details: { path, lines } });
  }
}
