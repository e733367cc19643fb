import type { ListOptions, SkippedItem } from '@quarry/content';

/** What the last listings of image directories and origins had to skip. */
export interface SkippedItems {
  /** Yields the items of a listing. At its end, replaces the skipped items of `place`. */
  during<Item>(
    place: string,
    list: (onSkipped: NonNullable<ListOptions['onSkipped']>) => AsyncIterable<Item>,
  ): AsyncGenerator<Item, void, undefined>;
  /** Replaces the skipped items of `place` without a listing. */
  replace(place: string, items: readonly SkippedItem[]): void;
  all(): readonly SkippedItem[];
}

/** `onNew` is called once for each item, and again if its reason changes. */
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
