import { publicScope } from '@quarry/content';
import type { DedupScope, ImageHash, ImageRef } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import { finite, fromJson, textAs } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { encodeImageList } from './encode-image-list.ts';
import { SeederError } from './seeder-error.ts';

/** An entry in the origin's image list. */
export interface ListedImage {
  readonly ref: ImageRef;
  readonly name: string;
  /** The Glance status. Only `active` images can be read. Origins that have no status report `active`. */
  readonly status: string;
  /** Undefined if the image has no data yet. */
  readonly imageBytes: number | undefined;
  /** A version identifier that changes whenever the data may have changed. Undefined if the image has no data. */
  readonly content: string | undefined;
  /** Hash of the data, if known. Other nodes use it to identify the image when it is deleted. */
  readonly hash?: ImageHash | undefined;
  /**
   * Whether Glance reports no hash that Quarry can verify, in which case no host would use a signature for the image.
   */
  readonly lacksHash?: boolean | undefined;
  /** See `OriginImage`. */
  readonly baseImage?: ImageRef | undefined;
  /** See `OriginImage`. */
  readonly format?: string | undefined;
  /** Undefined if the origin does not know the owner. */
  readonly dedupScope: DedupScope | undefined;
  /** `public`, `community`, `shared` or `private`. Undefined if the origin does not report it. */
  readonly visibility: string | undefined;
  /** ID of the project that owns the image. */
  readonly owner: string | undefined;
  readonly tags: readonly string[];
  /** See `OriginImage`. */
  readonly isOfUser?: boolean | undefined;
  readonly properties: Readonly<Record<string, string>>;
  /** Unix time in milliseconds, according to the origin's clock. */
  readonly createdAtMs: number | undefined;
  readonly updatedAtMs: number | undefined;
  /** Unix time of the last write. Set only for origins that have no other way to tell whether a file is complete. */
  readonly writtenAtMs?: number | undefined;
  /** Why the image cannot currently be read. Such an image is still listed, so that it is not treated as deleted. */
  readonly unreadable?: string | undefined;
}

/**
 * - `queued`: waiting to be signed.
 * - `seeded`: this seeder has signed the current version and, unless the image is private, holds all of its chunks.
 * - `skipped`: not signed, at least for now.
 */
export type WatchStage = 'queued' | 'seeded' | 'skipped';

/** Why an image is skipped even though hosts need it. `quarry status` shows a warning for these. */
export type WatchProblem = 'no-capacity' | 'no-hash' | 'read-failed';

/** An image as of the latest listing, together with its state on this seeder. */
export interface WatchedImage {
  readonly ref: ImageRef;
  readonly name: string;
  readonly stage: WatchStage;
  /** Explanation of the stage, shown to operators. */
  readonly reason: string;
  readonly problem?: WatchProblem | undefined;
  readonly rule: string | undefined;
  readonly priority: number;
  readonly imageBytes: number;
  /** Same as in `ListedImage`, but an empty string if the image has no data. */
  readonly content: string;
  readonly hash?: ImageHash | undefined;
  readonly dedupScope: DedupScope | undefined;
  readonly visibility: string | undefined;
  readonly owner?: string | undefined;
  readonly baseImage?: ImageRef | undefined;
  /** The `instance_uuid` property, which users can set. */
  readonly instance?: string | undefined;
  /** The `owner_id` property, in which Nova records the instance's project. Users can set it. */
  readonly instanceOwner?: string | undefined;
  readonly format?: string | undefined;
  readonly createdAtMs?: number | undefined;
  readonly updatedAtMs: number | undefined;
  /** The version seeded on this host, which may be older than the origin's. */
  readonly seeded: SeededContent | undefined;
  readonly queuedAtMs: number;
  /**
   * Whether a host has requested or offered this content, or a seeder has signed it as a private image. Once this is
   * set, a private image is no longer read speculatively.
   */
  readonly isRequested?: boolean | undefined;
  /** The latest purge that applies to the image. It reset `isRequested`. See `purged-images.ts`. */
  readonly purge?: Purge | undefined;
  /** See `PolicyDecision`. */
  readonly isTaken?: boolean | undefined;
  /** Equals `imageBytes` once this content has spent its `private` allowance. See `read-allowances.ts`. */
  readonly backgroundBytes?: number | undefined;
  /**
   * Where this snapshot's instance was shelved. The seeder keeps this even after all pins are gone, so that a new
   * replica is placed in the same host group.
   */
  readonly shelvedOn?: { readonly host: string; readonly group: string } | undefined;
  /** Whether a download is waiting for the image. Cleared when the image leaves the queue. */
  readonly isAwaited?: boolean | undefined;
  /**
   * Whether hosts will need this image, so that it is read in the background even if it does not fit in the free
   * space. Cleared when the image changes or leaves the queue, unless it is only postponed.
   */
  readonly needsBackgroundRead?: boolean | undefined;
  /** Whether the next read is exempt from `read-allowances.ts`. Cleared when that attempt starts. */
  readonly isRetriedByOperator?: boolean | undefined;
  /** Number of failed reads since the image was queued, or since a download started waiting for it. */
  readonly attempts: number;
  /** How many of the failed `attempts` were caused by the image itself. */
  readonly ownFailures?: number | undefined;
  /** What failed reads of this content have cost the origin, in multiples of the image size. See `wasteOf`. */
  readonly waste?: number | undefined;
  /** With the problem `read-failed`: the Unix time from which a host's request triggers one more read. */
  readonly retryAtMs?: number | undefined;
  /** Number of attempts that timed out because hosts did not send the data they had offered. */
  readonly lateOffers?: number | undefined;
  /** Whether the image is skipped because it is larger or more fragmented than a manifest can describe. */
  readonly isTooLarge?: boolean | undefined;
  /** See `ReadFailure`. */
  readonly awaitsStore?: boolean | undefined;
  /** See `ReadFailure`. */
  readonly isForbidden?: boolean | undefined;
  /** The earliest Unix time at which the image can be read again. */
  readonly notBeforeMs: number;
  /** See `SignOptions`. */
  readonly minSpaceBytes?: number | undefined;
}

/**
 * A seeder treats the chunks of private images as ordinary evictable cache content, but retains all chunks of other
 * images.
 */
export function isPrivate({ dedupScope = publicScope }: { readonly dedupScope?: DedupScope | undefined }): boolean {
  return dedupScope !== publicScope;
}

/** Whether every user could download this Glance image when the seeder last saw it. */
export function isPublicInGlance({ dedupScope, content, hash }: WatchedImage): boolean {
  return dedupScope === publicScope && content !== '' && hash !== undefined;
}

/** Whether a private image has used up its single background read. */
export function wasReadInBackground({ backgroundBytes = 0, imageBytes }: WatchedImage): boolean {
  return backgroundBytes > 0 && backgroundBytes >= imageBytes;
}

/** An operator's cluster-wide purge. */
export interface Purge {
  readonly atMs: number;
  /** Whether the operator named the image or its project, rather than purging all images. */
  readonly isNamed: boolean;
}

export interface SeededContent {
  readonly content: string;
  readonly dedupScope: DedupScope | undefined;
  readonly atMs: number;
}

export interface WatchState {
  /** The latest `updatedAtMs` seen in any listing. The next incremental listing starts from here. */
  readonly markMs: number | undefined;
  /** Unix time of the last full listing. */
  readonly listedAtMs: number | undefined;
  readonly images: readonly WatchedImage[];
}

export const emptyState: WatchState = Object.freeze({ markMs: undefined, listedAtMs: undefined, images: [] });

const VERSION = 1;

export function encodeWatchState({ images, ...header }: WatchState): Iterable<Uint8Array> {
  return encodeImageList({ version: VERSION, ...header }, images);
}

/** @throws SeederError SEEDER_STATE_UNUSABLE if the state is invalid or was written by a later version of Quarry */
export function decodeWatchState(text: string): WatchState {
  try {
    const { markMs, listedAtMs, images } = fromJson(stateSchema)(text);
    return { markMs, listedAtMs, images };
  } catch (error) {
    throw new SeederError('SEEDER_STATE_UNUSABLE', `cannot read the saved image list: ${messageOf(error)}`);
  }
}

/** Matches between two images. No string can contain this text, because its quotes would be escaped. */
const NEXT_IMAGE = /\},\{"(?:ref|name)":/g;
const PART_LENGTH = 2 ** 20;

/**
 * Like `decodeWatchState`, but gives the event loop a turn after each part of a long list. Also throws for valid JSON
 * whose last field is not `images`.
 */
export async function decodeWatchStateInParts(text: string): Promise<WatchState> {
  const header = text.slice(0, text.indexOf('[') + 1);
  const parts: WatchState['images'][] = [];
  for (let from = header.length; ;) {
    NEXT_IMAGE.lastIndex = from + PART_LENGTH;
    const end = NEXT_IMAGE.exec(text)?.index;
    const state = decodeWatchState(header + (end === undefined ? text.slice(from) : `${text.slice(from, end)}}]}`));
    parts.push(state.images);
    if (end === undefined) return { ...state, images: parts.flat() };
    from = end + '},'.length;
    await new Promise(setImmediate);
  }
}

/** Restores undefined fields, which JSON omits. */
const orNone = <T>(schema: Schema<T>) => v.optional(schema, () => undefined);

const imageSchema: Schema<WatchedImage> = v.looseObject({
  ...v.entriesFromList(['name', 'reason', 'content'], v.string()),
  ...v.entriesFromList(['priority', 'imageBytes', 'queuedAtMs', 'attempts', 'notBeforeMs'], finite),
  ref: textAs<ImageRef>(),
  stage: v.picklist(['queued', 'seeded', 'skipped']),
  rule: orNone(v.string()),
  hash: v.optional(v.looseObject({ algorithm: textAs<ImageHash['algorithm']>(), value: v.string() })),
  dedupScope: orNone(textAs<DedupScope>()),
  visibility: orNone(v.string()),
  owner: v.optional(v.string()),
  createdAtMs: v.optional(finite),
  isRequested: v.optional(v.boolean()),
  purge: v.optional(v.object({ atMs: finite, isNamed: v.boolean() })),
  backgroundBytes: v.optional(finite),
  waste: v.optional(finite),
  retryAtMs: v.optional(finite),
  isTooLarge: v.optional(v.boolean()),
  shelvedOn: v.optional(v.object({ host: v.string(), group: v.string() })),
  updatedAtMs: orNone(finite),
  seeded: orNone(v.object({ content: v.string(), dedupScope: orNone(textAs<DedupScope>()), atMs: finite })),
});

const stateSchema = v.object({
  version: v.literal(VERSION, `${VERSION}, the version supported by this release of Quarry`),
  markMs: orNone(finite),
  listedAtMs: orNone(finite),
  images: v.array(imageSchema),
});
