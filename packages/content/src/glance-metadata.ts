/** The only parser for Glance image metadata. Most fields are user-controlled, so they must be treated as untrusted. */
import { dedupScope, imageRef, publicScope, type DedupScope, type ImageRef } from './ids.ts';
import { parseGlanceHash, type ImageHash } from './image-key.ts';
import type { OriginImage } from './ports/origin.ts';

/** The metadata of an image, as returned by `GET /v2/images/{id}`. */
export interface GlanceMetadata {
  readonly ref: ImageRef;
  readonly name: string;
  /** `queued`, `saving`, `active`, `deactivated` and so on, or `unknown` if the metadata has no status. */
  readonly status: string;
  /** Undefined if the image has no data yet. */
  readonly imageBytes: number | undefined;
  readonly hash: ImageHash | undefined;
  /**
   * The image's MD5 in lowercase hex, which Glance also sends with the image data. It can reveal a change, but cannot
   * prove integrity.
   */
  readonly checksum: string | undefined;
  readonly format: string | undefined;
  /**
   * `public` if all users can see the image, and otherwise the owning project's scope. An image without an owner is
   * also private. Undefined if the owner is invalid.
   */
  readonly dedupScope: DedupScope | undefined;
  readonly tags: readonly string[];
  readonly createdAt: string;
  readonly visibility: string | undefined;
  /** See `OriginImage.isOfUser`. */
  readonly isOfUser: boolean;
  /** ID of the owning project. */
  readonly owner: string | undefined;
  /**
   * All string fields of the metadata, including user-defined properties. Very long ones may be truncated or omitted.
   */
  readonly properties: Readonly<Record<string, string>>;
  /**
   * The `base_image_ref` property, if it is a lowercase image ID. A snapshot shares most of its data with that image.
   */
  readonly baseImage: ImageRef | undefined;
  /** The `instance_uuid` property. */
  readonly instance: string | undefined;
  /** Whether the image has a signature (`img_signature`) that Nova may verify. */
  readonly isSigned: boolean;
  /** Unix time in milliseconds according to Glance's clock, with a resolution of one second. */
  readonly createdAtMs: number | undefined;
  readonly updatedAtMs: number | undefined;
  /** Why the image cannot be used, for example because of an invalid size or owner. */
  readonly problem: string | undefined;
}

/**
 * Limits on the total size of an image's tags and of its properties, because a seeder keeps the metadata of every image
 * in memory.
 */
const MAX_TAG_CHARACTERS = 1024;
const MAX_TEXT_CHARACTERS = 8192;

/** An invalid owner is truncated to this length in error messages. */
const MAX_QUOTED_CHARACTERS = 100;

/**
 * Returns undefined if `json` is not an object with a valid image ID. The caller must check that the result has the ID
 * that it requested.
 */
export function parseGlanceMetadata(json: unknown): GlanceMetadata | undefined {
  if (typeof json !== 'object' || json === null) return undefined;
  const metadata = json as Readonly<Record<string, unknown>>;
  const text = (name: string): string | undefined => {
    const value = metadata[name];
    return typeof value === 'string' && value !== '' ? value : undefined;
  };
  const id = text('id');
  if (id === undefined || !isGlanceId(id)) return undefined;
  const { size } = metadata;
  const tags = Array.isArray(metadata.tags) ? metadata.tags.filter((tag) => typeof tag === 'string') : [];
  const texts = Object.entries(metadata).filter((entry): entry is [string, string] => typeof entry[1] === 'string');
  const fields = {
    ref: imageRef(id),
    name: text('name') ?? id,
    status: text('status') ?? 'unknown',
    imageBytes: typeof size === 'number' && Number.isSafeInteger(size) && size >= 0 ? size : undefined,
    hash: parseGlanceHash(text('os_hash_algo'), text('os_hash_value')),
    checksum: /^[0-9a-f]{32}$/.exec(text('checksum')?.toLowerCase() ?? '')?.[0],
    format: text('disk_format'),
    dedupScope: dedupScopeOf(text('visibility'), text('owner')),
    tags: shortest(tags, (tag) => tag.length, MAX_TAG_CHARACTERS),
    createdAt: text('created_at') ?? '',
    visibility: text('visibility'),
    isOfUser: text('visibility') !== 'public',
    owner: text('owner'),
    properties: Object.fromEntries(shortest(texts, ([key, value]) => key.length + value.length, MAX_TEXT_CHARACTERS)),
    // Read these three fields directly, because they may have been dropped from the size-limited `properties` if a user
    // added many other properties.
    baseImage: baseImageOf(text('base_image_ref')),
    instance: text('instance_uuid'),
    isSigned: text('img_signature') !== undefined,
    createdAtMs: timeOf(text('created_at')),
    updatedAtMs: timeOf(text('updated_at')),
  };
  return { ...fields, problem: findProblem(fields, size ?? null) };
}

/** Glance IDs are UUIDs. Any other text must not be used in a path or URL. */
export function isGlanceId(text: string): boolean {
  return /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(text);
}

function findProblem(metadata: Omit<GlanceMetadata, 'problem'>, size: unknown): string | undefined {
  const { status, imageBytes, owner } = metadata;
  if (status === 'unknown') return 'its metadata has no status';
  if (imageBytes === undefined && (status === 'active' || size !== null))
    return `its status is ${status}, but its size is ${JSON.stringify(size)}`;
  if (metadata.dedupScope !== undefined) return undefined;
  return `its owner ${JSON.stringify(owner?.slice(0, MAX_QUOTED_CHARACTERS))} is not a project ID`;
}

/** Returns the items, dropping the largest ones as needed to keep the total size within `maxSize`. */
function shortest<Item>(items: readonly Item[], sizeOf: (item: Item) => number, maxSize: number): readonly Item[] {
  const fitting = new Set<Item>();
  let size = 0;
  for (const item of items.toSorted((a, b) => sizeOf(a) - sizeOf(b))) {
    size += sizeOf(item);
    if (size <= maxSize) fitting.add(item);
  }
  return items.filter((item) => fitting.has(item));
}

function timeOf(text: string | undefined): number | undefined {
  const ms = text === undefined ? Number.NaN : Date.parse(text);
  return Number.isNaN(ms) ? undefined : ms;
}

/** Only chunks of public images are shared between projects. */
function dedupScopeOf(visibility: string | undefined, owner: string | undefined): DedupScope | undefined {
  if (visibility === 'public' || visibility === 'community') return publicScope;
  try {
    return dedupScope(`project:${owner ?? 'unowned'}`);
  } catch {
    return undefined; // the owner is not valid in a dedup scope name; reported as `problem`
  }
}

function baseImageOf(id: string | undefined): ImageRef | undefined {
  return id !== undefined && isGlanceId(id) && id === id.toLowerCase() ? imageRef(id) : undefined;
}

type HashedImage = Pick<OriginImage, 'ref' | 'imageBytes' | 'dedupScope'> & { readonly hash: ImageHash };

/** Describes an image whose hash Glance has reported, so that it can be read from the origin. */
export function originImageOf(image: HashedImage): OriginImage {
  const { ref, imageBytes, hash } = image;
  return { ref, name: ref, imageBytes, hash, dedupScope: image.dedupScope, format: undefined, version: hash.value };
}
