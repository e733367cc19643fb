type Collection = readonly unknown[] | Readonly<Record<string, unknown>>;

/**
 * Parses a JSON text without the entries that `parse` rejects. Entries are the items of a top-level array, or of the
 * arrays and objects directly inside a top-level object. Returns undefined if anything else is invalid.
 */
export function salvageJson<T>(text: string, parse: (text: string) => T): T | undefined {
  const tryParse = (value: unknown): T | undefined => attempt(() => parse(JSON.stringify(value)));
  const whole = attempt((): unknown => JSON.parse(text));
  if (!isCollection(whole)) return undefined;
  if (Array.isArray(whole)) return tryParse(filter(whole, (one) => tryParse(one) !== undefined));
  const mapCollections = (change: (member: Collection, key: string) => Collection): object =>
    Object.fromEntries(
      Object.entries(whole).map(([key, member]) => [key, isCollection(member) ? change(member, key) : member]),
    );
  const empty = mapCollections((member) => filter(member, () => false));
  if (tryParse(empty) === undefined) return undefined;
  return tryParse(
    mapCollections((member, key) => filter(member, (one) => tryParse({ ...empty, [key]: one }) !== undefined)),
  );
}

/** `keeps` receives a collection of the same kind that contains a single entry. */
function filter(collection: Collection, keeps: (one: Collection) => boolean): Collection {
  if (Array.isArray(collection)) return collection.filter((item) => keeps([item]));
  return Object.fromEntries(Object.entries(collection).filter(([key, item]) => keeps({ [key]: item })));
}

function isCollection(value: unknown): value is Collection {
  return typeof value === 'object' && value !== null;
}

function attempt<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined; // the caller reports the error of the whole text
  }
}
