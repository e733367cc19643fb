import type { ListOptions, SkippedItem } from '@quarry/content';

/** Tracks the items that were skipped in the most recent listing of each image directory or origin. */
export interface SkippedItems {
  /**
   * Yields the items of a listing and, once it completes, replaces the skipped items recorded for `place`, the
   * directory or origin being listed.
   */
  during<Item>(
    place: string,
    list: (onSkipped: NonNullable<ListOptions['onSkipped']>) => AsyncIterable<Item>,
  ): AsyncGenerator<Item, void, undefined>;
  /** Replaces the skipped items recorded for `place`, without running a listing. */
  replace(place: string, items: readonly SkippedItem[]): void;
  all(): readonly SkippedItem[];
}

/** `onNew` is called once for each skipped item, and again whenever its reason changes. */
export function createSkippedItems(onNew: (item: SkippedItem, place: string) => void): SkippedItems {
  const places = new Map<string, ReadonlyMap<string, SkippedItem>>();
  const replace = (place: string, items: readonly SkippedItem[]): void => {
    const known = places.get(place);
    places.set(place, new Map(items.map((item) => [item.name, item])));
    for (const item of items) if (known?.get(item.name)?.reason !== item.reason) onNew(item, place);
  };
  return {
    replace,
    async *during(place, list) {
      const items: SkippedItem[] = [];
      yield* list((item) => items.push(item));
      replace(place, items);
    },
    all: () => [...places.values()].flatMap((items) => [...items.values()]),
  };
}
