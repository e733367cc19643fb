import { statfsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { anyTable } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { configKeys, settingOf } from './catalogs.ts';
import { isReadable, layersOf, readToml } from './config/config-files.ts';
import type { DraftFile } from './config/config-files.ts';
import { ConfigError } from './config/config.ts';
import type { Config, ConfigKey } from './config/config.ts';
import { novaKeyOf, novaSectionOf } from './config/nova-section.ts';
import { expectedValue, parseHostAndPort } from './config/value-kind.ts';

interface ConfigSources {
  /** The TOML file. Its drop-in files (see `dropInsOf`) override it, and flags override both. */
  readonly file?: string | undefined;
  /** A drop-in file that has not been written yet. It replaces any existing file with the same path. */
  readonly draft?: DraftFile | undefined;
  /** Raw flag values from the command line, indexed by setting key. */
  readonly flags?: Readonly<Partial<Record<ConfigKey, unknown>>> | undefined;
  /** `key=value` settings from `--set`, which override all other sources. */
  readonly set?: readonly string[] | undefined;
}

/**
 * Merges the defaults, the configuration file and the flags, in increasing order of precedence. Rejects an incomplete
 * origin configuration, and rejects unknown keys with a suggestion of the closest known key.
 * @throws ConfigError
 */
export function loadConfig(sources: ConfigSources = {}): Config {
  const values = new Map<ConfigKey, unknown>();
  for (const key of configKeys) values.set(key, settingOf(key).default);
  const { draft } = sources;
  for (const file of sources.file === undefined ? [] : layersOf(sources.file, draft?.path)) {
    const sections = file === draft?.path ? draft.sections : readToml(file, 'the configuration file');
    for (const [key, raw] of entriesOf(sections, file)) values.set(key, parseValue(key, raw, file));
  }
  for (const key of configKeys) {
    const raw = sources.flags?.[key];
    if (raw !== undefined) values.set(key, parseValue(key, raw, `--${settingOf(key).flag}`));
  }
  for (const text of sources.set ?? []) {
    const [, name = text, raw] = /^([^=]*)=(.*)$/s.exec(text) ?? [];
    const key = knownKey(name.trim(), '--set');
    values.set(key, parseValue(key, raw?.trim(), '--set'));
  }
  return finish(nested(values));
}

function entriesOf(sections: DraftFile['sections'], path: string): (readonly [ConfigKey, unknown])[] {
  return Object.entries(sections).flatMap(([section, table]) => {
    if (!v.is(anyTable, table)) throw unknownKey(section, path);
    return Object.entries(table).map(([name, raw]) => [knownKey(`${section}.${name}`, path), raw] as const);
  });
}

function knownKey(key: string, path: string): ConfigKey {
  const known = configKeys.find((candidate) => candidate === key);
  if (!known) throw unknownKey(key, path);
  return known;
}

function unknownKey(key: string, path: string): ConfigError {
  const word = key.slice(key.lastIndexOf('.') + 1).toLowerCase();
  const similar = configKeys.find((candidate) => candidate.toLowerCase().endsWith(`.${word}`)) ?? findSimilar(key);
  const hint = similar === undefined ? '"quarry config docs" lists all settings' : `Did you mean "${similar}"?`;
  return new ConfigError('CONFIG_UNKNOWN_KEY', `${path}: unknown setting "${key}". ${hint}`, {
    details: { path, key, near: similar },
  });
}

function parseValue(key: ConfigKey, raw: unknown, where: string): unknown {
  const setting = settingOf(key);
  const value = setting.kind.parse(raw);
  if (value !== undefined) return value;
  throw new ConfigError(
    'CONFIG_BAD_VALUE',
    `${where}: ${key} is ${JSON.stringify(raw)}, but must be ${expectedValue(setting.kind, raw)}`,
    {
      details: { where, key, value: raw },
    },
  );
}

function nested(values: ReadonlyMap<ConfigKey, unknown>): Config {
  const config: Record<string, Record<string, unknown>> = {};
  for (const [key, value] of values) {
    const [section = '', name = ''] = key.split('.');
    config[section] = { ...config[section], [name]: value };
  }
  return config as unknown as Config;
}

const MAX_ZONE_BYTES = 64;

/** Computes the defaults that depend on other settings, and rejects conflicting settings. */
function finish(config: Config): Config {
  const dataDirectory = resolve(config.node.dataDirectory);
  // Validate the zone here, because a tracker refuses a host whose member record it cannot decode.
  if (Buffer.byteLength(config.node.zone) > MAX_ZONE_BYTES || /\p{Cc}/u.test(config.node.zone))
    throw badValue('node.zone', `node.zone must be a single line of at most ${MAX_ZONE_BYTES} bytes`);
  const { kind, path } = config.origin;
  const url = withoutVersion(config.origin.url);
  if (kind === 'directory' && path === '') throw incomplete('origin.path', `the origin is "${kind}"`);
  if (kind === 'glance') checkApiUrl('origin.url', url, `the origin is "${kind}"`);
  if (kind === 'none' && (path !== '' || url !== ''))
    throw incomplete('origin.kind', 'origin.path or origin.url is set');
  const glance = withoutVersion(config.gateway.glance) || (kind === 'glance' ? url : '');
  if (config.gateway.listen !== '' || glance !== '') checkApiUrl('gateway.glance', glance, 'gateway.listen is set');
  checkListen('gateway.listen', config.gateway.listen, '127.0.0.1:9292');
  if (config.gateway.listen !== '' && asLoopback(URL.parse(glance)?.host ?? '') === asLoopback(config.gateway.listen))
    throw badValue(
      'gateway.glance',
      `gateway.glance is ${glance}, which is the gateway itself. Set it to the URL of the real Glance`,
    );
  checkListen('control.metricsListen', config.control.metricsListen, '127.0.0.1:9747');
  const nova = novaSectionOf(config);
  if (nova.url !== '') checkApiUrl(novaKeyOf('url'), nova.url, '');
  if (config.tracing.endpoint !== '') checkUrl('tracing.endpoint', config.tracing.endpoint, '');
  const { caFile } = config.origin;
  if (caFile !== '' && !isReadable(caFile)) {
    throw badValue(
      'origin.caFile',
      `cannot read origin.caFile (${JSON.stringify(caFile)}). It must be a file or directory that contains PEM certificates`,
    );
  }
  if (config.watch.everyMs > 0 && kind === 'none') throw incomplete('origin.kind', 'watch.everyMs is set');
  if (config.origin.tokenFile !== '' && config.origin.credentialsFile !== '') {
    throw badValue(
      'origin.credentialsFile',
      'origin.tokenFile and origin.credentialsFile are both set. Remove one of them',
    );
  }
  return {
    ...config,
    node: { ...config.node, dataDirectory },
    cache: { ...config.cache, maxBytes: config.cache.maxBytes || quarterOfDisk(dataDirectory) },
    network: {
      ...config.network,
      clusterKeyFile: config.network.clusterKeyFile || join(dataDirectory, 'cluster.key'),
      bulkListen: bulkListenOf(config.network),
    },
    origin: { ...config.origin, url },
    gateway: { ...config.gateway, glance },
    control: { ...config.control, socket: config.control.socket || join(dataDirectory, 'control.sock') },
  };
}

/** Measured once per process, so that a reload cannot block the event loop on a hung disk. */
const diskQuarters = new Map<string, number>();

/**
 * Returns a quarter of the file system's size, in bytes. Uses the nearest parent if the directory does not exist yet.
 */
function quarterOfDisk(directory: string): number {
  const known = diskQuarters.get(directory);
  if (known !== undefined) return known;
  try {
    const { blocks, bsize } = statfsSync(directory);
    const quarter = Math.floor((blocks * bsize) / 4);
    diskQuarters.set(directory, quarter);
    return quarter;
  } catch (error) {
    if (dirname(directory) === directory) throw error;
    return quarterOfDisk(dirname(directory));
  }
}

/** Defaults the data port to the `network.listen` port plus one. Port 0 (any free port) remains 0. */
function bulkListenOf({ bulkListen, listen }: Config['network']): readonly string[] {
  if (bulkListen.length > 0) return bulkListen;
  return listen.map((address) =>
    address.replace(/\/tcp\/(\d{1,5})/, (_, port: string) => {
      const next = port === '0' ? 0 : Number(port) + 1;
      if (next > 65_535) throw incomplete('network.bulkListen', `there is no higher port than the one in ${address}`);
      return `/tcp/${next}`;
    }),
  );
}

function badValue(key: ConfigKey, message: string): ConfigError {
  return new ConfigError('CONFIG_BAD_VALUE', message, { details: { key } });
}

function checkListen(key: ConfigKey, listen: string, example: string): void {
  if (listen !== '' && !parseHostAndPort(listen))
    throw badValue(key, `${key} is ${JSON.stringify(listen)}, but must be host:port, such as "${example}"`);
}

/** Normalizes the host:port addresses that lead to the IPv4 loopback address. */
function asLoopback(address: string): string {
  return address.replace(/^(localhost|0\.0\.0\.0):/, '127.0.0.1:');
}

function incomplete(key: ConfigKey, because: string): ConfigError {
  return badValue(
    key,
    `${key} must be set (in the configuration file or with --${settingOf(key).flag}) because ${because}`,
  );
}

/**
 * Strips the API version from a Glance URL. Service catalogs list Glance as `http://controller:9292/v2` or `…/v2/`, but
 * request paths already include the version.
 */
function withoutVersion(glanceUrl: string): string {
  return glanceUrl.trim().replace(/(\/v\d+(\.\d+)?)?\/*$/, '');
}

/** Requires an HTTP or HTTPS URL. `because` explains in the error message why the setting must not be empty. */
function checkUrl(key: ConfigKey, url: string, because: string): void {
  if (url === '') throw incomplete(key, because);
  if (/^https?:$/.test(URL.parse(url)?.protocol ?? '')) return;
  throw badValue(key, `${key} is ${JSON.stringify(url)}, but must be a URL that starts with http:// or https://`);
}

/** Like `checkUrl`, for the base URL of an OpenStack API, which is logged and has request paths appended to it. */
function checkApiUrl(key: ConfigKey, url: string, because: string): void {
  const parsed = URL.parse(url);
  if (parsed?.username || parsed?.password) throw badValue(key, `${key} must not contain a user name or password`);
  checkUrl(key, url, because);
  if (/[?#]/.test(url)) throw badValue(key, `${key} must not contain a query or a fragment`);
}

/**
 * Returns the key with the smallest edit distance (Levenshtein, 1966), if at most a quarter of the characters differ.
 */
function findSimilar(word: string): ConfigKey | undefined {
  const distances = configKeys.map((key) => ({ key, distance: editDistance(word, key) }));
  const [best] = distances.sort((a, b) => a.distance - b.distance);
  return best && best.distance <= word.length / 4 ? best.key : undefined;
}

function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, i) => i);
  for (let i = 1; i <= a.length; i += 1) {
    const next = [i];
    for (let j = 1; j <= b.length; j += 1) {
      const swap = (row[j - 1] ?? 0) + (a[i - 1] === b[j - 1] ? 0 : 1);
      next[j] = Math.min(swap, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1);
    }
    row = next;
  }
  return row[b.length] ?? 0;
}
