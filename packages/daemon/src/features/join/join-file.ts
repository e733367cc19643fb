import { createReadStream, existsSync } from 'node:fs';
import { chmod, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { groupByPeer } from '@quarry/network';
import { makeDirectory, readTextStream, replaceFile } from '@quarry/runtime';
import { stringify } from 'smol-toml';
import type { GivenSettings } from '../../cli/feature-cli.ts';
import { dropInsOf, isReadable, readToml } from '../../config/config-files.ts';
import type { Config } from '../../config/config.ts';
import { cannotWrite, checkWritable } from './check-host.ts';
import type { ObtainedKey } from './obtain-key.ts';

export type Settings = Readonly<Record<string, Readonly<Record<string, unknown>>>>;

/**
 * Computes the settings for a node that joins the cluster of `token`. `bootstrap` holds the node's existing bootstrap
 * addresses for that cluster, `chosen` the settings given on the command line, and `earlier` the settings written by
 * the previous `quarry join`.
 */
export function joinedSettings(
  token: { readonly seeder: string; readonly addresses: readonly string[] },
  bootstrap: readonly string[],
  chosen: GivenSettings,
  earlier: Settings = {},
): Settings {
  // Drop the old addresses of the token's seeder, and those of any other seeder that used one of the token's addresses.
  const isReplaced = (group: readonly string[]): boolean =>
    group.some((old) => old.endsWith(`/p2p/${token.seeder}`) || token.addresses.some((one) => isSamePlace(one, old)));
  const others = groupByPeer(bootstrap).filter((group) => !isReplaced(group));
  const all: GivenSettings = { ...chosen, 'network.bootstrap': [...others.flat(), ...token.addresses] };
  const settings: Record<string, Readonly<Record<string, unknown>>> = { ...earlier };
  for (const [key, value] of Object.entries(all)) {
    const [section = '', name = ''] = key.split('.');
    settings[section] = { ...settings[section], [name]: value };
  }
  return settings;
}

function isSamePlace(address: string, other: string): boolean {
  return address.replace(/\/p2p\/.*/, '') === other.replace(/\/p2p\/.*/, '');
}

/**
 * Writes the key file, and the `join.toml` drop-in for the configuration file. Resolves to whether anything changed.
 * The daemon's user owns the key, but must not own the settings, because commands that run as root read paths from
 * them.
 */
export async function writeNodeConfig(
  file: string,
  { node }: Config,
  { key, settings }: { readonly key: ObtainedKey['file']; readonly settings: Settings },
): Promise<boolean> {
  const path = joinFileOf(file);
  const text = `# Written by "quarry join", which overwrites this file. Put your own settings in a separate file.\n\n${stringify(settings)}`;
  // Never save a new key without the settings that belong to it.
  if (!(await hasContent(path, text))) checkWritable(path);
  await makeDirectory(node.dataDirectory, { mode: 0o700 }).catch(refused(node.dataDirectory));
  const { uid, gid } = await stat(node.dataDirectory);
  const owner = { uid, gid };
  const isNewKey = key !== undefined && (await changeFile(key.path, key.content, { owner, mode: 0o600 }));
  return (await changeFile(path, text, { mode: 0o644 })) || isNewKey;
}

/** Returns the settings written by the previous `quarry join`, or an empty object if this host has never joined. */
export async function readJoinedSettings(file: string): Promise<Settings> {
  const path = joinFileOf(file);
  return isReadable(path) ? (readToml(path, 'the configuration file') as Settings) : {};
}

/** Returns the path of the drop-in file that `quarry join` writes for the given configuration file. */
export function joinFileOf(file: string): string {
  return join(dropInsOf(file), 'join.toml');
}

/** Writes the file, or resolves to false if it already has this content. */
async function changeFile(path: string, content: string, options: Parameters<typeof replaceFile>[2]): Promise<boolean> {
  if (await hasContent(path, content)) return false;
  const directory = dirname(path);
  if (!existsSync(directory)) {
    await makeDirectory(directory).catch(refused(path));
    await chmod(directory, 0o755).catch(refused(path)); // The umask could lock out the daemon's user.
  }
  await replaceFile(path, content, options).catch(refused(path));
  return true;
}

async function hasContent(path: string, content: string): Promise<boolean> {
  // An unreadable file is replaced. If that also fails, the write error is reported.
  return (await readTextStream(createReadStream(path)).catch(() => undefined)) === content;
}

function refused(path: string): (cause: unknown) => never {
  return (cause) => {
    throw cannotWrite(path, cause);
  };
}
