import { domain, imageRef, parseGlanceHash, publicDomain } from '@quarry/content';
import type { Domain, ImageHash, ImageRef, OriginImage } from '@quarry/content';
import { OriginError } from './options.ts';

/** The record of an image (`GET /v2/images/{id}`). */
export interface GlanceRecord {
  readonly ref: ImageRef;
  readonly name: string;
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
  readonly domain: Domain | undefined;
  readonly tags: readonly string[];
  readonly createdAt: string;
  readonly visibility: string | undefined;
  /** As in OriginImage. */
  readonly isOfUser: boolean;
  /** Id of the project. */
  readonly owner: string | undefined;
  /** The text fields of the record, including those that users have added. Very long ones may be cut or missing. */
  readonly properties: Readonly<Record<string, string>>;
  /** Unix milliseconds of Glance's clock, in whole seconds. */
  readonly createdAtMs: number | undefined;
  readonly updatedAtMs: number | undefined;
  /** Why the image cannot be used, for example because of an invalid size or owner. */
  readonly problem: string | undefined;
}

/** Limits of all tags and all properties of one record. A seeder has the records of all images in memory. */
const MAX_TAG_CHARACTERS = 1024;
const MAX_TEXT_CHARACTERS = 8192;

/** @throws OriginError ORIGIN_BAD_ANSWER if the record does not identify an image */
export function parseGlanceRecord(json: unknown): GlanceRecord {
  if (typeof json !== 'object' || json === null) throw notARecord('the record is not an object');
  const record = json as Readonly<Record<string, unknown>>;
  const text = (name: string): string | undefined => {
    const value = record[name];
    return typeof value === 'string' ? value : undefined;
  };
  const id = text('id');
  const status = text('status') ?? 'unknown';
  const { size } = record;
  if (id === undefined || !isGlanceId(id)) throw notARecord('the record has no id');
  const hasSize = typeof size === 'number' && Number.isSafeInteger(size) && size >= 0;
  const name = text('name');
  const tags = Array.isArray(record.tags) ? record.tags.filter((tag) => typeof tag === 'string') : [];
  const texts = Object.entries(record).filter((entry): entry is [string, string] => typeof entry[1] === 'string');
  const whose = domainOf(text('visibility'), text('owner'));
  const problem = (): string | undefined => {
    if (status === 'unknown') return 'the record has no status';
    if (!hasSize && (status === 'active' || (size !== null && size !== undefined)))
      return `its status is ${status}, but its size is ${JSON.stringify(size ?? null)}`;
    return whose === 'odd'
      ? `its owner ${JSON.stringify(text('owner')?.slice(0, 100))} is not a project id`
      : undefined;
  };
  return {
    ref: imageRef(id),
    name: name === undefined || name === '' ? id : name,
    status,
    imageBytes: hasSize ? size : undefined,
    hash: parseGlanceHash(text('os_hash_algo'), text('os_hash_value')),
    checksum: /^[0-9a-f]{32}$/.exec(text('checksum')?.toLowerCase() ?? '')?.[0],
    format: text('disk_format'),
    domain: whose === 'odd' ? undefined : whose,
    tags: shortest(tags, (tag) => tag.length, MAX_TAG_CHARACTERS),
    createdAt: text('created_at') ?? '',
    visibility: text('visibility'),
    isOfUser: text('visibility') !== 'public',
    owner: text('owner'),
    properties: Object.fromEntries(shortest(texts, ([key, value]) => key.length + value.length, MAX_TEXT_CHARACTERS)),
    createdAtMs: timeOf(text('created_at')),
    updatedAtMs: timeOf(text('updated_at')),
    problem: problem(),
  };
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

/** Only chunks of public images are shared between projects. `odd`: the owner cannot be part of a domain name. */
function domainOf(visibility: string | undefined, owner: string | undefined): Domain | 'odd' {
  if (visibility === 'public' || visibility === 'community') return publicDomain;
  try {
    return domain(`project:${owner || 'unowned'}`);
  } catch {
    return 'odd'; // the owner is not a valid name of a project
  }
}

/**
 * Returns the image of a record.
 * @throws OriginError if its data cannot be read in this status
 */
export function imageOf(record: GlanceRecord): OriginImage {
  const { ref, name, status, imageBytes, hash, format, tags, isOfUser, domain: whose, problem } = record;
  const details = { ref, status };
  if (problem !== undefined && (status === 'active' || status === 'unknown'))
    throw new OriginError('ORIGIN_BAD_ANSWER', `image ${ref} cannot be used: ${problem}`, { details });
  switch (status) {
    case 'active':
      if (imageBytes === undefined) throw notARecord(`image ${ref} is active, but has no size`);
      return {
        ref,
        name,
        tags,
        isOfUser,
        owner: record.owner,
        baseImage: baseImageOf(record),
        imageBytes,
        hash,
        domain: whose,
        format,
        version: versionOf(record, imageBytes),
      };
    case 'deactivated':
      throw new OriginError('ORIGIN_FORBIDDEN', `image ${ref} is deactivated. An administrator can reactivate it`, {
        details,
      });
    case 'deleted':
    case 'pending_delete':
      throw new OriginError('ORIGIN_GONE', `image ${ref} is deleted (${status})`, { details });
    default:
      throw new OriginError('ORIGIN_NO_DATA', `image ${ref} has no data yet. Its status is ${status}`, { details });
  }
}

function baseImageOf({ properties }: GlanceRecord): ImageRef | undefined {
  const id = properties.base_image_ref;
  return id !== undefined && isGlanceId(id) ? imageRef(id) : undefined;
}

/** Returns the checksum in a version of `imageOf`. */
export function checksumIn(version: string): string | undefined {
  return /;md5=([0-9a-f]{32})$/.exec(version)?.[1];
}

/**
 * The version contains os_hash_algo, os_hash_value and size, and not the id, because users can choose the id of a new
 * image.
 */
function versionOf({ hash, checksum, createdAt }: GlanceRecord, imageBytes: number): string {
  const content = hash ? `${hash.algorithm}=${hash.value}` : `created=${createdAt.replaceAll(/\s/g, '')}`;
  return `${content};size=${imageBytes}${checksum === undefined ? '' : `;md5=${checksum}`}`;
}

export function notARecord(why: string): OriginError {
  return new OriginError(
    'ORIGIN_BAD_ANSWER',
    `the answer is not a Glance image record: ${why}. Check that the URL is the one of Glance`,
    {
      details: { why },
    },
  );
}

/** Ids of Glance are UUIDs. Other text must not become part of a path or URL. */
export function isGlanceId(text: string): boolean {
  return /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(text);
}
