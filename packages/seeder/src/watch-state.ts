import { publicScope } from '@quarry/content';
import type { DedupScope, ImageHash, ImageRef } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import { finite, fromJson, textAs } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { SeederError } from './seeder-error.ts';

/** An image in the list of a store. */
export interface ListedImage {
  readonly ref: ImageRef;
  readonly name: string;
  /** Status in Glance. Only `active` images can be read. Stores without a status use `active`. */
  readonly status: string;
  /** Undefined if the image has no data yet. */
  readonly imageBytes: number | undefined;
  /** Changes when the data may have changed. Undefined if there is no data. */
  readonly content: string | undefined;
  /** Hash of the data, if known. It identifies a deleted image for other nodes. */
  readonly hash?: ImageHash | undefined;
  /** Glance states no hash that Quarry can check, so no host would use a signature. */
  readonly lacksHash?: boolean | undefined;
  /** As in OriginImage. */
  readonly baseImage?: ImageRef | undefined;
  /** As in OriginImage. */
  readonly format?: string | undefined;
  /** Undefined if the store does not know the owner. */
  readonly dedupScope: DedupScope | undefined;
  /** `public`, `community`, `shared` or `private`. Undefined if the store does not know it. */
  readonly visibility: string | undefined;
  /** Id of the project. */
  readonly owner: string | undefined;
  readonly tags: readonly string[];
  /** As in OriginImage. */
  readonly isOfUser?: boolean | undefined;
  readonly properties: Readonly<Record<string, string>>;
  /** Unix milliseconds of the store's clock. */
  readonly createdAtMs: number | undefined;
  readonly updatedAtMs: number | undefined;
  /** Unix time of the last write, if only that shows whether a file is complete. */
  readonly writtenAtMs?: number | undefined;
  /** Why the image cannot be read now. It is still in the list, so that it does not count as deleted. */
  readonly unreadable?: string | undefined;
}

/**
 * `queued`: must be signed. `seeded`: this seeder has signed the current version, and has all chunks unless the image is
 * private. `skipped`: not signed, at least for now.
 */
export type WatchStage = 'queued' | 'seeded' | 'skipped';

/** Why an image is skipped although hosts need it. `quarry status` warns of these. */
export type WatchProblem = 'no-capacity' | 'no-hash';

/** An image of the store as in the last list, and its state here. */
export interface WatchedImage {
  readonly ref: ImageRef;
  readonly name: string;
  readonly stage: WatchStage;
  /** As text for operators. */
  readonly reason: string;
  readonly problem?: WatchProblem | undefined;
  readonly rule: string | undefined;
  readonly priority: number;
  readonly imageBytes: number;
  /** As in ListedImage, but empty if there is no data. */
  readonly content: string;
  readonly hash?: ImageHash | undefined;
  readonly dedupScope: DedupScope | undefined;
  readonly visibility: string | undefined;
  readonly owner?: string | undefined;
  readonly baseImage?: ImageRef | undefined;
  readonly format?: string | undefined;
  readonly createdAtMs?: number | undefined;
  readonly updatedAtMs: number | undefined;
  /** The version that this host has, which may be older than that of the store. */
  readonly seeded: SeededContent | undefined;
  readonly queuedAtMs: number;
  /**
   * Whether a host has asked for this content or has offered it, or a seeder has signed it as a private image. A private
   * image is then no longer read unasked.
   */
  readonly isRequested?: boolean | undefined;
  /** See `PolicyDecision`. */
  readonly isTaken?: boolean | undefined;
  /** Bytes of this content that seeders have read from the store while no download waited. Only for private images. */
  readonly backgroundBytes?: number | undefined;
  /** Where the instance of this snapshot was shelved. It outlives the pins, so that a new copy stays in its group. */
  readonly shelvedOn?: { readonly host: string; readonly group: string } | undefined;
  /** Whether a download waits for the image. It ends when the image leaves the queue. */
  readonly isAwaited?: boolean | undefined;
  /** Failed reads since it was queued, or since a download began to wait for it. */
  readonly attempts: number;
  /** Number of those `attempts` whose failure the image has caused. */
  readonly ownFailures?: number | undefined;
  /** Number of attempts in which hosts did not send what they had offered. */
  readonly lateOffers?: number | undefined;
  /** See `ReadFailure`. */
  readonly awaitsStore?: boolean | undefined;
  /** See `ReadFailure`. */
  readonly isForbidden?: boolean | undefined;
  /** Unix time before which it is not read again. */
  readonly notBeforeMs: number;
  /** See `SignOptions`. */
  readonly minSpaceBytes?: number | undefined;
}

/** A seeder keeps all chunks of other images. Those of a private image are an ordinary cache. */
export function isPrivate({ dedupScope = publicScope }: { readonly dedupScope?: DedupScope | undefined }): boolean {
  return dedupScope !== publicScope;
}

/** A read that breaks off may be repeated, until the store has sent the size of the image. */
export function wasReadInBackground({ backgroundBytes = 0, imageBytes }: WatchedImage): boolean {
  return backgroundBytes > 0 && backgroundBytes >= imageBytes;
}

export interface SeededContent {
  readonly content: string;
  readonly dedupScope: DedupScope | undefined;
  readonly atMs: number;
}

export interface WatchState {
  /** Latest `updatedAtMs` in all lists. The next short list starts there. */
  readonly markMs: number | undefined;
  /** Unix time of the last complete list. */
  readonly listedAtMs: number | undefined;
  readonly images: readonly WatchedImage[];
}

export const emptyState: WatchState = Object.freeze({ markMs: undefined, listedAtMs: undefined, images: [] });

const VERSION = 1;

export function encodeWatchState(state: WatchState): string {
  return `${JSON.stringify({ version: VERSION, ...state })}\n`;
}

/** @throws SeederError SEEDER_STATE_UNUSABLE if the state is invalid, or from a later version of Quarry */
export function decodeWatchState(text: string): WatchState {
  try {
    const { markMs, listedAtMs, images } = fromJson(stateSchema)(text);
    return { markMs, listedAtMs, images };
  } catch (error) {
    throw new SeederError('SEEDER_STATE_UNUSABLE', `cannot read the saved list of images: ${messageOf(error)}`);
  }
}

/** JSON omits undefined fields. This puts them back. */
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
  backgroundBytes: v.optional(finite),
  shelvedOn: v.optional(v.object({ host: v.string(), group: v.string() })),
  updatedAtMs: orNone(finite),
  seeded: orNone(v.object({ content: v.string(), dedupScope: orNone(textAs<DedupScope>()), atMs: finite })),
});

const stateSchema = v.object({
  version: v.literal(VERSION, `${VERSION}, the version that this Quarry reads`),
  markMs: orNone(finite),
  listedAtMs: orNone(finite),
  images: v.array(imageSchema),
});
