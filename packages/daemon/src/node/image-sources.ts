/**
 * Opens image sources: the configured origin, Glance with a caller's token, and files and directories specified by the
 * user. This is the only module that knows about every kind of origin.
 */
import { realpath, stat } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { imageRef } from '@quarry/content';
import type { ImageRef, Origin, SkippedItem } from '@quarry/content';
import type { ScanSource } from '@quarry/dedup';
import {
  caFileOf,
  createDirectoryOrigin,
  createGlanceOrigin,
  createKeystoneTokens,
  readCredentials,
  resumable,
} from '@quarry/origin';
import type { GlanceOrigin, KeystoneTokens } from '@quarry/origin';
import { messageOf, readCaCertificates, readTextFile, systemClock } from '@quarry/runtime';
import type { Abortable, Clock, Lifecycle } from '@quarry/runtime';
import type { SeedSource } from '@quarry/seeder/signing';
import { DaemonError } from '../common/daemon-error.ts';
import { ConfigError } from '../config/config.ts';
import type { Config } from '../config/config.ts';
import { nameInOrigin } from '../images/image-names.ts';
import type { SkippedItems } from '../images/skipped-items.ts';

type TokenSource = (refused?: string) => Promise<string>;

/** Returns undefined if no credentials are configured. */
function openKeystone(
  { credentialsFile, cloud, caFile, idleTimeoutMs }: Config['origin'],
  clock: Clock,
  lifecycle: Lifecycle,
): KeystoneTokens | undefined {
  if (credentialsFile === '') return undefined;
  const read = () => readCredentials(credentialsFile, process.env, cloud);
  const tokens = createKeystoneTokens({ clock, read }, { caFile, idleTimeoutMs });
  lifecycle.onClose('Keystone', () => tokens.close());
  return tokens;
}

/** Falls back to the CA certificates specified in the credentials (`OS_CACERT`) if the configuration specifies none. */
export function withCaCertificates(config: Config): Config {
  const { credentialsFile, cloud } = config.origin;
  const named = credentialsFile === '' ? undefined : caFileOf(credentialsFile, process.env, cloud);
  const caFile = config.origin.caFile || named || '';
  return { ...config, origin: { ...config.origin, caFile } };
}

/** Opens a directory as an origin whose files are images. The caller must close it. */
export function openDirectory(directory: string): Origin {
  return createDirectoryOrigin({ clock: systemClock }, { directory });
}

/** Gives one download its own retry budget. */
export function withRetries(origin: Origin, clock: Clock): Origin {
  return resumable(origin, clock);
}

/** Opens the configured origin. `glance` is set if it is Glance, and `token` if Glance requires one. */
export function openOrigin(
  config: Config['origin'],
  clock: Clock,
  lifecycle: Lifecycle,
): {
  readonly origin: Origin | undefined;
  readonly glance: GlanceOrigin | undefined;
  readonly token?: TokenSource | undefined;
} {
  const { kind, path, url, caFile, idleTimeoutMs } = config;
  const deps = { clock };
  const closed = <Opened extends Origin>(origin: Opened): Opened => {
    lifecycle.onClose(`the origin (${origin.kind})`, () => origin.close());
    return origin;
  };
  switch (kind) {
    case 'none':
      return { origin: undefined, glance: undefined };
    case 'directory': {
      const origin = closed(createDirectoryOrigin(deps, { directory: path, idleTimeoutMs }));
      return { origin, glance: undefined };
    }
    case 'glance': {
      checkCaCertificates(config);
      const token = tokenFrom(config, openKeystone(config, clock, lifecycle));
      const glance = closed(createGlanceOrigin({ ...deps, token }, { url, idleTimeoutMs, caFile }));
      return { origin: glance, glance, token };
    }
  }
}

/**
 * Returns a function that finds images without a daemon, a key or a data directory. Its argument has the same meaning
 * as for seeding: with an origin, it selects the origin's images (by default, all of them); without one, it lists files
 * and directories. The images can be read until `lifecycle` closes.
 */
export function openImageFinder(
  config: Config,
  options: Omit<SourceOptions, 'guard'> & Abortable,
): (what: readonly string[]) => Promise<ScanSource[]> {
  const { origin } = openOrigin(withCaCertificates(config).origin, systemClock, options.lifecycle);
  // Nothing is published here, so reading Glance's own files is allowed.
  return (what) => imageSources(what, origin, { ...options, guard: (opened) => opened });
}

async function imageSources(
  what: readonly string[],
  origin: Origin | undefined,
  options: SourceOptions & Abortable,
): Promise<ScanSource[]> {
  const { signal, skipped } = options;
  if (origin && what.length === 0) {
    const list = skipped.during(origin.kind, (onSkipped) => origin.list({ signal, onSkipped }));
    return await Array.fromAsync(list, (image) => ({ origin, image }));
  }
  const named = await seedSources(what, origin, options);
  const describe = async ({ origin: from, ref }: SeedSource): Promise<ScanSource[]> => [
    { origin: from, image: await from.describe(imageRef(ref), { signal }) },
  ];
  return await eachOrSkipped(named, ({ ref }) => ref, describe, skipped);
}

interface SourceOptions {
  readonly lifecycle: Lifecycle;
  readonly signal?: AbortSignal | undefined;
  readonly skipped: SkippedItems;
  /** Wraps each origin that is opened for a file or directory. */
  readonly guard: (origin: Origin) => Origin;
}

/** With an origin, `what` selects its images (by default, all of them). Without one, it lists files and directories. */
export async function seedSources(
  what: readonly string[],
  origin: Origin | undefined,
  { lifecycle, signal, skipped, guard }: SourceOptions,
): Promise<readonly SeedSource[]> {
  if (origin) {
    if (what.length > 0)
      return await Array.fromAsync(what, async (name) => ({
        origin,
        ref: await nameInOrigin(origin, name, { signal }),
      }));
    const list = skipped.during(origin.kind, (onSkipped) => origin.list({ signal, onSkipped }));
    return await Array.fromAsync(list, (image) => ({ origin, ref: image.ref }));
  }
  const sourcesAt = async (path: string): Promise<SeedSource[]> => {
    const found = await stat(path).catch((cause: unknown) => {
      throw new DaemonError('DAEMON_SEED_NOT_FOUND', `${path} does not exist`, {
        cause,
        details: { path },
      });
    });
    // Follow a symbolic link that the user specified explicitly, wherever it points.
    const file = found.isDirectory() ? undefined : await realpath(path);
    const directory = openDirectory(file ? dirname(file) : path);
    lifecycle.onClose(`the directory ${path}`, () => directory.close());
    if (file) {
      const name = basename(path);
      return [{ origin: guard(renamed(directory, imageRef(basename(file)), name)), ref: name }];
    }
    const guarded = guard(directory);
    const list = skipped.during(path, (onSkipped) => guarded.list({ signal, onSkipped }));
    return await Array.fromAsync(list, (image) => ({ origin: guarded, ref: image.ref }));
  };
  return await eachOrSkipped(what, (path) => path, sourcesAt, skipped);
}

/** Collects the sources for all items, skipping items that fail. If all of them fail, rejects with the first error. */
async function eachOrSkipped<Item, Source>(
  items: readonly Item[],
  nameOf: (item: Item) => string,
  find: (item: Item) => Promise<readonly Source[]>,
  skipped: SkippedItems,
): Promise<Source[]> {
  const sources: Source[] = [];
  const failures: SkippedItem[] = [];
  let firstError: unknown;
  for (const item of items) {
    try {
      sources.push(...(await find(item)));
    } catch (error) {
      firstError ??= error;
      failures.push({ name: nameOf(item), reason: messageOf(error) });
    }
  }
  if (failures.length > 0 && failures.length === items.length) throw firstError;
  skipped.replace('the command', failures);
  return sources;
}

/** Exposes one file in a directory under the name of a symbolic link to it. */
function renamed(origin: Origin, ref: ImageRef, name: string): Origin {
  if (ref === name) return origin;
  return {
    ...origin,
    describe: async (_, abortOptions) => ({ ...(await origin.describe(ref, abortOptions)), ref: imageRef(name), name }),
    open: (image, options) => origin.open({ ...image, ref }, options),
    holesOf: async (image, abortOptions) => (await origin.holesOf?.({ ...image, ref }, abortOptions)) ?? [],
    pathOf: (image) => origin.pathOf?.({ ...image, ref }),
  };
}

/**
 * Returns the source of Keystone tokens for Glance. With credentials, tokens come from `keystone`. Otherwise the token
 * file is read for every request, so that a renewed token takes effect without a restart. Returns undefined if there is
 * neither `keystone` nor a token file.
 */
export function tokenFrom({ tokenFile }: Config['origin'], keystone?: KeystoneTokens): TokenSource | undefined {
  if (keystone) return (refused) => keystone.token(refused);
  if (tokenFile === '') return undefined;
  return async () => {
    try {
      return readTextFile(tokenFile).trim();
    } catch (cause) {
      throw new ConfigError(
        'CONFIG_UNREADABLE',
        `cannot read the token in ${tokenFile} (origin.tokenFile): ${messageOf(cause)}`,
        { cause },
      );
    }
  };
}

/** @throws ConfigError CONFIG_UNREADABLE */
export function checkCaCertificates({ caFile }: Config['origin']): void {
  if (caFile === '') return;
  try {
    readCaCertificates(caFile);
  } catch (cause) {
    throw new ConfigError(
      'CONFIG_UNREADABLE',
      `cannot read ${caFile} (origin.caFile, or OS_CACERT in the credentials): ${messageOf(cause)}`,
      { cause },
    );
  }
}
