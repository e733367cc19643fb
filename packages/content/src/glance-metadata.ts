/** The one parser for Glance's image records. Users write most of their fields, so these may contain anything. */
import { dedupScope, imageRef, publicScope, type DedupScope, type ImageRef } from './ids.ts';
import { parseGlanceHash, type ImageHash } from './image-key.ts';

/** The record of an image (`GET /v2/images/{id}`). */
export interface GlanceMetadata {
  readonly ref: ImageRef;
  readonly name: string;
  /** `queued`, `saving`, `active`, `deactivated`, … It is `unknown` if the record has none. */
  readonly status: string;
  /** Undefined if the image has no data yet. */
  readonly imageBytes: number | undefined;
  readonly hash: ImageHash | undefined;
  /** MD5 of the image in lower case. Glance repeats it in answers with data. It shows changes, but is no proof. */
  readonly checksum: string | undefined;
  readonly format: string | undefined;
  /**
   * `public` if all users can see the image, otherwise that of the owner. An image without an owner is private, too.
   * Undefined if the owner is invalid.
   */
  readonly dedupScope: DedupScope | undefined;
  readonly tags: readonly string[];
  readonly createdAt: string;
  readonly visibility: string | undefined;
  /** As in OriginImage. */
  readonly isOfUser: boolean;
  /** Id of the project. */
  readonly owner: string | undefined;
  /** The text fields of the record, including those that users have added. Very long ones may be truncated or missing. */
  readonly properties: Readonly<Record<string, string>>;
  /** The property `base_image_ref`, if it is an id in lower case. That image has most of the data of a snapshot. */
  readonly baseImage: ImageRef | undefined;
  /** The property `instance_uuid`. */
  readonly instance: string | undefined;
  /** Whether the image has a signature (`img_signature`) that Nova may verify. */
  readonly isSigned: boolean;
  /** Unix milliseconds of Glance's clock, in whole seconds. */
  readonly createdAtMs: number | undefined;
  readonly updatedAtMs: number | undefined;
  /** Why the image cannot be used, for example because of an invalid size or owner. */
  readonly problem: string | undefined;
}

/** Limits of all tags and all properties of one record. A seeder has the records of all images in memory. */
const MAX_TAG_CHARACTERS = 1024;
const MAX_TEXT_CHARACTERS = 8192;

/** An error message quotes this many characters of an owner. */
const MAX_QUOTED_CHARACTERS = 100;

/** Undefined if `json` is not an object with the id of an image. The caller compares that id with the one it wanted. */
export function parseGlanceMetadata(json: unknown): GlanceMetadata | undefined {
  if (typeof json !== 'object' || json === null) return undefined;
  const record = json as Readonly<Record<string, unknown>>;
  const text = (name: string): string | undefined => {
    const value = record[name];
    return typeof value === 'string' && value !== '' ? value : undefined;
  };
  const id = text('id');
  if (id === undefined || !isGlanceId(id)) return undefined;
  const { size } = record;
  const tags = Array.isArray(record.tags) ? record.tags.filter((tag) => typeof tag === 'string') : [];
  const texts = Object.entries(record).filter((entry): entry is [string, string] => typeof entry[1] === 'string');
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
    // These three do not come from `properties`, because a user could displace them from there.
    baseImage: baseImageOf(text('base_image_ref')),
    instance: text('instance_uuid'),
    isSigned: text('img_signature') !== undefined,
    createdAtMs: timeOf(text('created_at')),
    updatedAtMs: timeOf(text('updated_at')),
  };
  return { ...fields, problem: findProblem(fields, size ?? null) };
}

/** Ids of Glance are UUIDs. Other text must not become part of a path or URL. */
export function isGlanceId(text: string): boolean {
  return /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(text);
}

function findProblem(record: Omit<GlanceMetadata, 'problem'>, size: unknown): string | undefined {
  const { status, imageBytes, owner } = record;
  if (status === 'unknown') return 'the record has no status';
  if (imageBytes === undefined && (status === 'active' || size !== null))
    return `its status is ${status}, but its size is ${JSON.stringify(size)}`;
  if (record.dedupScope !== undefined) return undefined;
  return `its owner ${JSON.stringify(owner?.slice(0, MAX_QUOTED_CHARACTERS))} is not a project id`;
}

/** Returns all items if they fit into `maxSize`. Otherwise it omits the largest ones. */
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
    return undefined; // the owner cannot be part of a domain name, which `problem` reports
  }
}

function baseImageOf(id: string | undefined): ImageRef | undefined {
  return id !== undefined && isGlanceId(id) && id === id.toLowerCase() ? imageRef(id) : undefined;
}
