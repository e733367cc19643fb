import type { Domain, ImageHash, ImageRef } from '@quarry/content';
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
  /** Undefined if the store does not know the owner. */
  readonly domain: Domain | undefined;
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

/** `queued`: must be read. `seeded`: this host has the current version. `skipped`: not read, at least for now. */
export type WatchStage = 'queued' | 'seeded' | 'skipped';

/** An image of the store as in the last list, and its state here. */
export interface WatchedImage {
  readonly ref: ImageRef;
  readonly name: string;
  readonly stage: WatchStage;
  /** As text for operators. */
  readonly reason: string;
  readonly rule: string | undefined;
  readonly priority: number;
  readonly imageBytes: number;
  /** As in ListedImage, but empty if there is no data. */
  readonly content: string;
  readonly hash?: ImageHash | undefined;
  readonly domain: Domain | undefined;
  readonly visibility: string | undefined;
  readonly owner?: string | undefined;
  readonly updatedAtMs: number | undefined;
  /** The version that this host has, which may be older than that of the store. */
  readonly seeded: SeededContent | undefined;
  readonly queuedAtMs: number;
  /** Failed reads since it was queued. */
  readonly attempts: number;
  /** Unix time before which it is not read again. */
  readonly notBeforeMs: number;
}

export interface SeededContent {
  readonly content: string;
  readonly domain: Domain | undefined;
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
  let json: unknown;
  try {
    json = JSON.parse(text);
  } catch (cause) {
    throw unusable('it is not JSON', cause);
  }
  if (!isTable(json)) throw unusable('it is not an object');
  const { version, markMs, listedAtMs, images } = json;
  if (version !== VERSION)
    throw unusable(`it has version ${JSON.stringify(version)}, but this Quarry reads ${VERSION}`);
  if (!isTimeOrNone(markMs) || !isTimeOrNone(listedAtMs)) throw unusable('it has an invalid time');
  if (!Array.isArray(images)) throw unusable('it has no images');
  const bad = images.findIndex((image) => !isWatchedImage(image));
  if (bad >= 0) throw unusable(`its entry for image ${bad} is invalid`);
  return { markMs, listedAtMs, images: (images as WatchedImage[]).map(withAllFields) };
}

function unusable(why: string, cause?: unknown): SeederError {
  return new SeederError('SEEDER_STATE_UNUSABLE', `cannot read the saved list of images: ${why}`, {
    cause,
  });
}

/** JSON omits undefined fields. */
function withAllFields(image: WatchedImage): WatchedImage {
  const { rule, domain, visibility, updatedAtMs, seeded } = image;
  return {
    ...image,
    rule,
    domain,
    visibility,
    updatedAtMs,
    seeded: seeded && { content: seeded.content, domain: seeded.domain, atMs: seeded.atMs },
  };
}

const STAGES: readonly unknown[] = ['queued', 'seeded', 'skipped'];

function isWatchedImage(value: unknown): boolean {
  return (
    isTable(value) &&
    [value.ref, value.name, value.reason, value.content].every((text) => typeof text === 'string') &&
    [value.rule, value.domain, value.visibility, value.owner].every(
      (text) => text === undefined || typeof text === 'string',
    ) &&
    [value.priority, value.imageBytes, value.queuedAtMs, value.attempts, value.notBeforeMs].every(Number.isFinite) &&
    (value.hash === undefined || isHash(value.hash)) &&
    isTimeOrNone(value.updatedAtMs) &&
    STAGES.includes(value.stage) &&
    (value.seeded === undefined || isSeeded(value.seeded))
  );
}

function isHash(value: unknown): boolean {
  return isTable(value) && typeof value.algorithm === 'string' && typeof value.value === 'string';
}

function isSeeded(value: unknown): boolean {
  return (
    isTable(value) &&
    typeof value.content === 'string' &&
    (value.domain === undefined || typeof value.domain === 'string') &&
    Number.isFinite(value.atMs)
  );
}

function isTimeOrNone(value: unknown): value is number | undefined {
  return value === undefined || Number.isFinite(value);
}

export function isTable(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
