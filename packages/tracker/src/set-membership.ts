/** Adds the item to the set if `isMember` is true, and deletes it otherwise. */
export function setMembership<T>(set: Set<T>, item: T, isMember: boolean): void {
  if (isMember) set.add(item);
  else set.delete(item);
}
