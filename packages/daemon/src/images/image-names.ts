/**
 * Resolves the ways in which operators refer to images: by name, ID or hash. An image's name comes from Glance or, in a
 * directory, is its file name.
 */
import { join } from 'node:path';
import { asImage, imageRef, isGlanceId, publicScope, refuseRawImageName } from '@quarry/content';
import type { ImageCatalog, ImageHash, ImageRef, Origin } from '@quarry/content';
import { errorCode, formatBytes, isSameName, readSaved } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, AbortOptions } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { MemberReports } from '../cluster/member-reports.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { pageOf, readPages } from '../cluster/report-pages.ts';
import { DaemonError } from '../common/daemon-error.ts';
import { createSaver } from '../common/state-file.ts';
import { requestFromEach } from '../common/timeouts.ts';
import type { Config } from '../config/config.ts';

/** Image names, collected from image listings and Glance responses, and persisted across restarts. */
export interface ImageLabels {
  note(ref: ImageRef, labels: Labels): void;
  /** Returns an image's labels. If its name is unknown, the reference is used as the name. */
  of(ref: ImageRef): Labels;
  /**
   * Returns the labels of operator-owned images first, then those of user-owned images, each ordered oldest to newest.
   */
  all(): readonly ImageLabel[];
  /** Returns the images that the project owned when this host last saw them, newest first. Ignores letter case. */
  ownedBy(project: string): readonly ImageRef[];
}

interface Labels {
  readonly name: string;
  /** See `OriginImage.isOfUser`. The name of a user-owned image is for display only and cannot select the image. */
  readonly isOfUser?: boolean | undefined;
  /** The project's ID. If it is undefined, a private image's `dedupScope` tells it, or else the known owner remains. */
  readonly owner?: string | undefined;
  readonly dedupScope?: string | undefined;
}

type ImageLabel = readonly [image: string, name: string, isOfUser?: boolean, owner?: string | undefined];

/**
 * Maximum number of labels. The limit applies separately to operator-owned and user-owned images, so that users cannot
 * displace the operators' names.
 */
const MAX_IMAGES = 65_536;

export function createImageLabels(earlier: readonly ImageLabel[] = [], onChange: () => void = () => {}): ImageLabels {
  const operatorLabels = new Map<string, Labels>();
  const userLabels = new Map<string, Labels>();
  /** Consecutive evictions share an iterator, because a new one would first have to skip all the deleted keys. */
  const evictions = new Map<object, Iterator<string, undefined>>();
  const find = (ref: string): Labels | undefined => operatorLabels.get(ref) ?? userLabels.get(ref);
  const put = (ref: string, { name, isOfUser, ...told }: Labels): void => {
    const owner = told.owner ?? /^project:(.+)/.exec(told.dedupScope ?? '')?.[1] ?? find(ref)?.owner;
    operatorLabels.delete(ref);
    userLabels.delete(ref);
    const known = isOfUser ? userLabels : operatorLabels;
    known.set(ref, { name, ...(isOfUser && { isOfUser }), ...(owner && { owner }) });
    if (known.size <= MAX_IMAGES) return void evictions.delete(known);
    const oldest = evictions.get(known) ?? known.keys();
    evictions.set(known, oldest);
    known.delete(oldest.next().value as string);
  };
  for (const [image, name, isOfUser, owner] of earlier) put(image, { name, isOfUser, owner });
  return {
    note(ref, labels) {
      const before = JSON.stringify(find(ref));
      put(ref, labels);
      if (JSON.stringify(find(ref)) !== before) onChange();
    },
    of: (ref) => find(ref) ?? { name: ref },
    all: () =>
      [...operatorLabels, ...userLabels].map(([image, { name, isOfUser = false, owner }]) =>
        owner ? [image, name, isOfUser, owner] : [image, name, isOfUser],
      ),
    ownedBy: (project) =>
      [...operatorLabels, ...userLabels]
        .filter(([, { owner }]) => owner?.toLowerCase() === project.toLowerCase())
        .map(([image]) => imageRef(image))
        .reverse(),
  };
}

/** Loads the labels from the data directory, and saves them there within a minute of any change. */
export async function openImageLabels(
  { config, clock, logger }: { readonly config: Config; readonly clock: Clock; readonly logger: Logger },
  lifecycle: Lifecycle,
): Promise<ImageLabels> {
  const path = join(config.node.dataDirectory, 'image-names.json');
  const onDamage = (details: Readonly<Record<string, unknown>>): void =>
    logger.warn('the saved image names were corrupt and will be collected again', details);
  const earlier = await readSaved(path, fromJson(labelsSchema), onDamage);
  const labels = createImageLabels(earlier, () => save());
  const save = createSaver({ clock, logger }, lifecycle, {
    path,
    what: 'the image names',
    content: () => labels.all(),
  });
  return labels;
}

const labelsSchema = v.array(v.tuple([v.string(), v.string(), v.boolean(), v.optional(v.string())]));

interface NamedImage {
  readonly image: string;
  readonly name: string;
  readonly imageBytes: number;
}

export interface ImageNames {
  /**
   * Fetches the names of public images from the seeders that this node trusts. Rejects only if the signal is aborted,
   * with the signal's reason.
   */
  learn(abortOptions: AbortOptions): Promise<void>;
  /**
   * Resolves an operator's input (a name, an ID or an ID prefix) to an image ID. Returns `text` unchanged if no image
   * matches, because Glance may still know it. With `isLocal`, only this node's images are considered. Rejects with
   * DAEMON_IMAGE_AMBIGUOUS if several images match, or if only user-owned images have the name.
   */
  find(text: string, options: AbortOptions & { readonly isLocal?: boolean }): Promise<string>;
}

/**
 * Returns the images that match `text` by exact ID. If there are none, matches by name in any Unicode normalization
 * form, and finally by ID prefix. Letter case is ignored in Glance IDs.
 */
export function matchImages<Image extends Pick<NamedImage, 'image' | 'name'>>(
  text: string,
  images: readonly Image[],
): readonly Image[] {
  const strategies = [
    images.filter(({ image }) => image === text),
    images.filter(({ name }) => isSameName(name, text)),
    images.filter(({ image }) =>
      isGlanceId(image)
        ? image.toLowerCase().startsWith(text.toLowerCase())
        : image.normalize('NFKC').startsWith(text.normalize('NFKC')),
    ),
  ];
  return strategies.find((found) => found.length > 0) ?? [];
}

/** How long the names fetched from the seeders are cached. */
const MAX_AGE_MS = 10_000;

export function createImageNames(deps: {
  readonly catalog: ImageCatalog;
  readonly labels: ImageLabels;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'requestReport' | 'findRecords' | 'listRecords'>;
  readonly memberReports: MemberReports;
  readonly trustsPeer: (peer: string) => boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}): ImageNames {
  const { catalog, labels, swarm, clock, logger } = deps;
  let learnedAtMs = -Infinity;

  const publicNames = async (query: unknown): Promise<unknown> => {
    const refs = new Set<string>();
    for await (const { ref, dedupScope } of catalog.listRecords()) if (dedupScope === publicScope) refs.add(ref);
    const named = labels.all().filter(([ref, name]) => refs.has(ref) && name !== ref);
    // Operator-owned images sort first, so that users cannot push those names to a late page by creating many images.
    const entries = new Map(
      named.map(([ref, name, isOfUser = false]) => [`${Number(isOfUser)}${ref}`, [ref, name, isOfUser]]),
    );
    return pageOf(entries, query);
  };
  deps.memberReports.provide('names', publicNames, { isForAll: true });

  const learn: ImageNames['learn'] = async ({ signal }) => {
    if (clock.now() - learnedAtMs < MAX_AGE_MS) return;
    learnedAtMs = clock.now();
    const seeders = swarm.members().filter(({ peer, role }) => role === 'seeder' && deps.trustsPeer(peer));
    await requestFromEach(
      seeders,
      { clock, signal },
      async ({ peer }, abortOptions) => {
        const pages = readPages(namesPage, (query) => swarm.requestReport(peer, 'names', query, abortOptions));
        for await (const { images } of pages)
          for (const [ref, name, isOfUser] of namesIn(images)) labels.note(ref, { name, isOfUser });
      },
      ({ peer }, error) => logger.debug('cannot fetch image names from a seeder', { peer, code: errorCode(error) }),
    );
  };

  return {
    learn,
    async find(text, { signal, isLocal = false }) {
      refuseRawImageName(text);
      const ref = asRef(text);
      if (ref && (await catalog.findRecords(ref, { signal })).length > 0) return text;
      // Glance generates lowercase IDs, but a user can choose an uppercase one.
      if (ref && isGlanceId(text)) return labels.of(ref).name === text ? text.toLowerCase() : text;
      const records = await Array.fromAsync(catalog.listRecords({ signal }), asImage);
      if (!isLocal) {
        if (ref && (await swarm.findRecords(ref, { signal })).length > 0) return text;
        await learn({ signal });
        records.push(...(await swarm.listRecords({ signal })));
      }
      const sizes = new Map(records.map(({ ref: image, imageBytes }) => [image, imageBytes]));
      const images = [...sizes].map(([image, imageBytes]) => ({ image, name: labels.of(image).name, imageBytes }));
      const isOfUser = ({ image }: { readonly image: ImageRef }): boolean => labels.of(image).isOfUser === true;
      const found = matchImages(
        text,
        images.map((one) => (isOfUser(one) && isSameName(one.name, text) ? { ...one, name: one.image } : one)),
      );
      if (found.length > 1) throw ambiguous(text, found);
      // Never select a user-owned image by name, even if it is the only match. The caller may mean an operator's image
      // of the same name that this host does not know.
      const sameName = found.length > 0 ? [] : images.filter(({ name }) => isSameName(name, text));
      if (sameName.length > 0) throw ambiguous(text, sameName, 'only non-public images are named');
      return found[0]?.image ?? text;
    },
  };
}

/** Returns undefined if the text cannot be an ID because it is too long or contains control characters. */
function asRef(text: string): ImageRef | undefined {
  try {
    return imageRef(text);
  } catch {
    return undefined; // the text can still be a name
  }
}

/**
 * Returns `text` as the origin spells it: a Glance ID in its letter case, or a file name in the Unicode normalization
 * form used on disk.
 */
export async function nameInOrigin(
  origin: Origin | undefined,
  text: string,
  abortOptions: AbortOptions,
): Promise<string> {
  if (origin?.kind === 'glance' && isGlanceId(text) && text !== text.toLowerCase())
    return await origin.describe(imageRef(text), abortOptions).then(
      ({ ref }) => ref,
      () => text.toLowerCase(), // any other error resurfaces when the caller opens the image
    );
  if (origin?.kind !== 'directory' || /^\p{ASCII}*$/u.test(text)) return text;
  const files = await Array.fromAsync(origin.list(abortOptions), ({ ref, name, imageBytes }) => ({
    image: ref,
    name,
    imageBytes,
  })).catch(() => []); // the error resurfaces when the caller opens `text`
  const found = matchImages(
    text,
    files.filter(({ name }) => isSameName(name, text)),
  );
  if (found.length > 1) throw ambiguous(text, found);
  return found[0]?.image ?? text;
}

export function ambiguous(
  text: string,
  images: readonly NamedImage[],
  what = `${images.length} images match`,
): DaemonError {
  const lines = images.map(({ image, name, imageBytes }) => `${image}  ${name}  ${formatBytes(imageBytes)}`);
  return new DaemonError('DAEMON_IMAGE_AMBIGUOUS', `${what} ${JSON.stringify(text)}. Specify one by its ID`, {
    details: { images, lines },
  });
}

type SentName = readonly [image: ImageRef, name: string, isOfUser: boolean];

const namesPage = v.object({ images: v.array(v.unknown()), next: v.optional(v.string()) });

/** Parses a page of image names, skipping invalid entries. */
function namesIn(entries: readonly unknown[]): readonly SentName[] {
  const schema = v.tuple([v.pipe(v.string(), v.check(isGlanceId)), v.string(), v.unknown()]);
  const names = entries.filter((entry) => v.is(schema, entry));
  return names.map(([ref, name, isOfUser]) => [imageRef(ref), name, isOfUser === true]);
}

/** The length of each algorithm's hash in hex digits. */
const digits: Readonly<Record<ImageHash['algorithm'], number>> = {
  sha512: 128,
  sha256: 64,
  sha384: 96,
  blake2b512: 128,
};

/**
 * Parses a hash such as `sha512:<hex>`.
 * @throws DaemonError DAEMON_BAD_REQUEST
 */
export function parseImageHash(text: string): ImageHash {
  const [algorithm = '', value = ''] = text.split(':', 2);
  for (const [known, length] of Object.entries(digits) as [ImageHash['algorithm'], number][]) {
    if (known === algorithm && value.length === length && /^[0-9a-fA-F]+$/.test(value))
      return { algorithm: known, value: value.toLowerCase() };
  }
  throw new DaemonError(
    'DAEMON_BAD_REQUEST',
    `invalid hash: ${JSON.stringify(text.slice(0, 160))}. Use the format sha512:<128 hex digits> (sha256, sha384 and blake2b512 are also supported)`,
  );
}

export function formatImageHash(hash: ImageHash): string {
  return `${hash.algorithm}:${hash.value}`;
}
