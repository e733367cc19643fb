/** Reads clouds.yaml: https://docs.openstack.org/openstacksdk/latest/user/config/configuration.html */
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { messageOf } from '@quarry/runtime';
import { badCredentials, readCredentialsFile } from './credentials-source.ts';
import type { CredentialsSource, Environment } from './credentials-source.ts';
import { loadYaml } from './load-yaml.cjs';

type Table = Readonly<Record<string, unknown>>;

interface Region {
  readonly name: string;
  /** The settings that override the cloud's in this region. */
  readonly values: Table;
}

/** The parser's limit on how often aliases repeat an anchor. Nested aliases can otherwise take exponential time. */
const MAX_ALIAS_COUNT = 10_000;
const SUFFIXES = ['yaml', 'yml', 'json'];
/** Keys other than the variable's own name in lowercase. */
const ALIASES: Readonly<Record<string, string>> = { auth_type: 'auth_plugin', default_domain: 'default_domain_id' };
const OUTSIDE_AUTH = ['auth_type', 'cacert'];
/** Horizon's clouds.yaml has no password, so the OpenStack client takes it from the environment. */
const FROM_ENVIRONMENT = ['OS_PASSWORD', 'OS_APPLICATION_CREDENTIAL_SECRET'];

/** Distinguishes a clouds.yaml from an openrc file, whatever its name. */
export function isCloudsFile(path: string, text: string): boolean {
  return /[.](ya?ml|json)$/.test(path) || /^\s*\{?\s*["']?clouds["']?\s*:/m.test(text);
}

/**
 * Returns the settings of one cloud, which is `OS_CLOUD` or else the only one. With `path`, secure.yaml and
 * clouds-public.yaml must be in the same directory. Without it, all three are in openstacksdk's usual places.
 * @throws OriginError ORIGIN_BAD_CREDENTIALS
 */
export function readCloud(path: string | undefined, environment: Environment): CredentialsSource {
  const directories = path === undefined ? usualDirectories(environment) : [dirname(path)];
  const find = (name: string, preferred?: string): string | undefined => {
    const paths = directories.flatMap((directory) => SUFFIXES.map((suffix) => join(directory, `${name}.${suffix}`)));
    return [preferred, ...paths].find((one) => one && existsSync(one));
  };
  const file = path ?? find('clouds', environment.OS_CLIENT_CONFIG_FILE);
  if (file === undefined)
    throw badCredentials('the environment', `there is no clouds.yaml in ${directories.join(', ')}`);
  const privateFiles: string[] = [];
  const readClouds = (from: string | undefined, top: string): Table => {
    if (from === undefined) return {};
    const found = tableOf(tableOf(parseYaml(from))[top]);
    if (hasSecrets(found)) privateFiles.push(from);
    return found;
  };
  const clouds = readClouds(file, 'clouds');
  const secure = readClouds(find('secure', environment.OS_CLIENT_SECURE_FILE), 'clouds');
  const name = chooseCloud(file, Object.keys({ ...clouds, ...secure }), environment.OS_CLOUD);
  const own = [secure[name], clouds[name]].map(settingsOf);
  const profile = own.map((cloud) => cloud.profile ?? cloud.cloud).find((value) => typeof value === 'string');
  const ofProfile = profile ? [settingsOf(readClouds(find('clouds-public'), 'public-clouds')[profile])] : [];
  const where = `${file} (cloud ${JSON.stringify(name)})`;
  const region = chooseRegion(where, [own, ofProfile], environment.OS_REGION_NAME);
  const layers = [region.values, ...own, ...ofProfile];
  const tables = [...layers.map((cloud) => settingsOf(cloud.auth)), ...layers];
  const lookUp = (key: string): string | undefined => {
    const value = tables.map((table) => table[key] ?? table[ALIASES[key] ?? key]).find(Boolean);
    if (value === undefined || typeof value === 'string') return value;
    throw badCredentials(where, `${key} is not a string. Write its value in single quotes`);
  };
  const inRegion = (value: string | undefined): string | undefined =>
    value?.replaceAll('{region_name}', (field) => region.name || field);
  return {
    where,
    privateFiles,
    nameOf: (variable) => `${OUTSIDE_AUTH.includes(keyOf(variable)) ? '' : 'auth.'}${keyOf(variable)}`,
    read(variable) {
      const value = lookUp(keyOf(variable));
      if (variable === 'OS_AUTH_URL') return inRegion(value);
      if (variable === 'OS_CACERT') return inRegion(value ?? unlessBoolean(lookUp('verify')));
      return value ?? (FROM_ENVIRONMENT.includes(variable) ? environment[variable] : undefined);
    },
  };
}

function usualDirectories({ HOME, XDG_CONFIG_HOME }: Environment): string[] {
  const ofUser = [XDG_CONFIG_HOME, HOME && join(HOME, '.config')].flatMap((one) => (one ? join(one, 'openstack') : []));
  return [process.cwd(), ...ofUser, '/etc/xdg/openstack', '/etc/openstack'];
}

function chooseCloud(file: string, names: readonly string[], wanted: string | undefined): string {
  const [first] = names;
  if (first === undefined) throw badCredentials(file, 'the file has no entries under "clouds:"');
  if (wanted ? names.includes(wanted) : names.length === 1) return wanted || first;
  const problem = wanted ? `the file has no cloud named ${JSON.stringify(wanted)}` : 'the file has several clouds';
  throw badCredentials(file, `${problem}. Set origin.cloud, --os-cloud or OS_CLOUD to one of ${names.join(', ')}`);
}

/**
 * Returns the region that `wanted` names, or else the first. `sources` holds the layers of the cloud's own settings and
 * of its profile, of which only the first that mentions regions counts.
 */
function chooseRegion(where: string, sources: readonly (readonly Table[])[], wanted: string | undefined): Region {
  const list = sources
    .flatMap((layers) => ['regions', 'region_name'].flatMap((key) => layers.map((cloud) => cloud[key])))
    .find(Boolean);
  const regions = regionsIn(list);
  if (regions.some(({ name }) => name === ''))
    throw badCredentials(where, 'each entry under "regions:" must be a name, or have "name:" and optionally "values:"');
  const found = wanted ? regions.find(({ name }) => name === wanted) : regions[0];
  if (found) return found;
  if (!Array.isArray(list) || regions.length === 0) return { name: wanted ?? '', values: {} };
  const names = regions.map(({ name }) => name).join(', ');
  throw badCredentials(
    where,
    `the cloud has no region named ${JSON.stringify(wanted)}. Set OS_REGION_NAME to one of ${names}`,
  );
}

function regionsIn(list: unknown): Region[] {
  const entries: unknown[] = typeof list === 'string' ? list.split(',').filter(Boolean) : [list ?? []].flat();
  return entries.map((entry) => {
    const { name = entry, values } = tableOf(entry);
    return { name: typeof name === 'string' ? name : '', values: settingsOf(values) };
  });
}

/** `verify` is either a YAML 1.1 boolean or the path of a CA file. */
function unlessBoolean(value: string | undefined): string | undefined {
  return /^(true|false|yes|no|on|off)$/i.test(value ?? '') ? undefined : value;
}

function hasSecrets(clouds: Table): boolean {
  return Object.values(clouds)
    .map(settingsOf)
    .flatMap((cloud) => [cloud, ...regionsIn(cloud.regions).map(({ values }) => values)])
    .flatMap((layer) => [layer, settingsOf(layer.auth)])
    .some((table) => table.password || table.application_credential_secret);
}

/** The parser's own errors are dropped, because they quote the line, which may contain the password. */
function parseYaml(path: string): unknown {
  const lines = readCredentialsFile(path).split(/\r\n?|\n/); // the parser misses a lone CR, which YAML allows
  const pasted = lines.findIndex((line) => /^ *([\w-]+:)?\u00A0/.test(line));
  if (pasted >= 0) throw badCredentials(path, `line ${pasted + 1} has a no-break space. Replace it with a space`);
  // The failsafe schema keeps a password such as 007 or 1e3 as it is written.
  const options = { schema: 'failsafe', merge: true, uniqueKeys: false, logLevel: 'silent' } as const;
  const document = loadYaml().parseDocument(lines.join('\n'), { ...options, customTags: ['null'] });
  const advice = 'Indent with spaces, and write values with special characters in single quotes';
  const [problem] = [...document.errors, ...document.warnings];
  if (problem) throw badCredentials(path, `line ${problem.linePos?.[0].line} is not valid YAML. ${advice}`);
  try {
    return document.toJS({ maxAliasCount: MAX_ALIAS_COUNT });
  } catch (error) {
    if (messageOf(error).startsWith('Excessive alias count'))
      throw badCredentials(path, `the file has too many YAML aliases (the limit is ${MAX_ALIAS_COUNT})`);
    if (messageOf(error).startsWith('Merge sources'))
      throw badCredentials(path, 'a "<<" key does not refer to a mapping');
    throw badCredentials(path, `a value starts with "*", but is not a usable YAML alias. ${advice}`);
  }
}

function tableOf(value: unknown): Table {
  return typeof value === 'object' && value !== null && !Array.isArray(value) ? (value as Table) : {};
}

/** Keys can be written with hyphens or underscores. */
function settingsOf(value: unknown): Table {
  return Object.fromEntries(Object.entries(tableOf(value)).map(([key, each]) => [key.replaceAll('-', '_'), each]));
}

function keyOf(variable: string): string {
  return variable.replace(/^OS_/, '').toLowerCase();
}
