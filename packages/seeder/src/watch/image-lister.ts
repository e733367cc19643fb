/** Lists the images of a watched store with the properties that policies use. */
import type { ImageRef, Origin, OriginImage, SkippedItem } from '@quarry/content';
import { imageRef } from '@quarry/content';
import type { GlanceListing, GlanceOrigin } from '@quarry/origin';
import type { ListedImage } from '../watch-state.ts';

/** Collects the items that a list has skipped, for `quarry status`. */
export interface SkippedItems {
  during<T>(place: string, list: (onSkipped: (item: SkippedItem) => void) => AsyncIterable<T>): AsyncIterable<T>;
}

export interface ListedEntry {
  readonly listed: ListedImage;
  /** The image to read. Undefined: it cannot be read. */
  readonly image: OriginImage | undefined;
}

export interface ImageLister {
  /** Whether `changedSinceMs` has an effect. If not, everything is listed each time. */
  readonly knowsChanges: boolean;
  /** Throws if the list is incomplete. */
  list(options: {
    readonly signal: AbortSignal;
    readonly changedSinceMs: number | undefined;
  }): AsyncIterable<ListedEntry>;
}

export function entryOf({ record, image }: GlanceListing): ListedEntry {
  return { listed: { ...record, content: image?.version, lacksHash: !record.hash, unreadable: record.problem }, image };
}

export function listGlance(glance: Pick<GlanceOrigin, 'listRecords'>, skipped: SkippedItems): ImageLister {
  // A list of changes says nothing of the images that were skipped before.
  const unusable = new Map<ImageRef, SkippedItem>();
  return {
    knowsChanges: true,
    list({ signal, changedSinceMs }) {
      return skipped.during('glance', async function* list(onSkipped): AsyncGenerator<ListedEntry, void, undefined> {
        if (changedSinceMs === undefined) unusable.clear();
        for await (const { record, image } of glance.listRecords({ signal, changedSinceMs, onSkipped })) {
          const { ref, name, problem } = record;
          if (problem === undefined) unusable.delete(ref);
          else unusable.set(ref, { name: name === ref ? name : `${name} (${ref})`, reason: problem });
          yield entryOf({ record, image });
        }
        for (const item of unusable.values()) onSkipped(item);
      });
    },
  };
}

/** A directory only has names, sizes and times. */
export function listOrigin(origin: Origin, skipped: SkippedItems): ImageLister {
  const visibility = 'public';
  const unknown = { visibility, owner: undefined, properties: {}, createdAtMs: undefined, updatedAtMs: undefined };
  return {
    knowsChanges: false,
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

/** Undefined for a name that no image can have: nothing of that name was ever seeded. */
function refOf(name: string): ImageRef | undefined {
  try {
    return imageRef(name);
  } catch {
    return undefined; // not a valid name
  }
}
