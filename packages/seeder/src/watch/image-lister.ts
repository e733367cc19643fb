/** Lists the images of the origin that the seeder polls, with the attributes that watch policies match on. */
import type { ImageRef, Origin, OriginImage, SkippedItem } from '@quarry/content';
import { imageRef } from '@quarry/content';
import type { GlanceListing, GlanceOrigin } from '@quarry/origin';
import type { ListedImage } from '../watch-state.ts';

/** Collects the items skipped during a listing, for `quarry status`. */
export interface SkippedItems {
  during<T>(place: string, list: (onSkipped: (item: SkippedItem) => void) => AsyncIterable<T>): AsyncIterable<T>;
}

export interface ListedEntry {
  readonly listed: ListedImage;
  /** The image to read, or undefined if it is unreadable. */
  readonly image: OriginImage | undefined;
}

export interface ImageLister {
  /** Whether the lister supports `changedSinceMs`. If not, every listing is a full one. */
  readonly supportsIncremental: boolean;
  /** Throws if the listing is incomplete. */
  list(options: {
    readonly signal: AbortSignal;
    readonly changedSinceMs: number | undefined;
  }): AsyncIterable<ListedEntry>;
  /** Lists the public and community images, which costs far less than a full listing. Only Glance supports this. */
  listPublic?(options: { readonly signal: AbortSignal }): AsyncIterable<ImageRef>;
}

export function entryOf({ metadata, image }: GlanceListing): ListedEntry {
  return {
    listed: { ...metadata, content: image?.version, lacksHash: !metadata.hash, unreadable: metadata.problem },
    image,
  };
}

export function listGlance(glance: Pick<GlanceOrigin, 'listMetadata'>, skipped: SkippedItems): ImageLister {
  // Remember unusable images between listings, because an incremental listing omits those that have not changed.
  const unusable = new Map<ImageRef, SkippedItem>();
  return {
    supportsIncremental: true,
    async *listPublic({ signal }) {
      for (const visibility of ['public', 'community'] as const)
        for await (const { metadata } of glance.listMetadata({ signal, visibility })) yield metadata.ref;
    },
    list({ signal, changedSinceMs }) {
      return skipped.during('glance', async function* list(onSkipped): AsyncGenerator<ListedEntry, void, undefined> {
        if (changedSinceMs === undefined) unusable.clear();
        for await (const { metadata, image } of glance.listMetadata({ signal, changedSinceMs, onSkipped })) {
          const { ref, name, problem } = metadata;
          if (problem === undefined) unusable.delete(ref);
          else unusable.set(ref, { name: name === ref ? name : `${name} (${ref})`, reason: problem });
          yield entryOf({ metadata, image });
        }
        for (const item of unusable.values()) onSkipped(item);
      });
    },
  };
}

/** Lists a directory origin, which provides only names, sizes and timestamps. */
export function listOrigin(origin: Origin, skipped: SkippedItems): ImageLister {
  const visibility = 'public';
  const unknown = { visibility, owner: undefined, properties: {}, createdAtMs: undefined, updatedAtMs: undefined };
  return {
    supportsIncremental: false,
    async *list({ signal }) {
      const unreadable: SkippedItem[] = [];
      const images = skipped.during(origin.kind, (onSkipped) => {
        const onUnreadable = (item: SkippedItem): void => {
          onSkipped(item);
          unreadable.push(item);
        };
        return origin.list({ signal, onSkipped: onUnreadable });
      });
      for await (const image of images) {
        const { ref, name, imageBytes, version: content, writtenAtMs, tags = [] } = image;
        const facts = { ref, name, imageBytes, content, writtenAtMs, tags, dedupScope: image.dedupScope };
        yield { listed: { ...unknown, ...facts, status: 'active' }, image };
      }
      for (const { name, reason } of unreadable) {
        const ref = refOf(name);
        if (ref === undefined) continue;
        const facts = { ref, name, imageBytes: undefined, content: undefined, tags: [], dedupScope: undefined };
        yield { listed: { ...unknown, ...facts, status: 'unreadable', unreadable: reason }, image: undefined };
      }
    },
  };
}

/** Returns undefined for an invalid image name, under which nothing can ever have been seeded. */
function refOf(name: string): ImageRef | undefined {
  try {
    return imageRef(name);
  } catch {
    return undefined; // invalid image name
  }
}
