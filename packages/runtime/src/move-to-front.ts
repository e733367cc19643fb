/** Returns the items that pass the test, followed by the others. Both groups keep their order. */
export function moveToFront<Item>(items: readonly Item[], test: (item: Item) => boolean): Item[] {
  return [...items.filter(test), ...items.filter((item) => !test(item))];
}
