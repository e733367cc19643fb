/** Returns the items that match the predicate, followed by the rest. The order within each group is preserved. */
export function moveToFront<Item>(items: readonly Item[], test: (item: Item) => boolean): Item[] {
  return [...items.filter(test), ...items.filter((item) => !test(item))];
}
