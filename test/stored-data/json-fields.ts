/** Fields whose presence or type depends on timing or on the machine. */
const UNSTABLE = /\.findings\[\]\.advice |\.originBudget\.(current|grantor)|\.nextPassMs /;

/**
 * Lists the fields of each command's output, such as `status: .cache.packs number`. All items of a list count as one,
 * and so do keys that are IDs. Null values have no type, so they are omitted.
 */
export function listFields(outputs: Readonly<Record<string, unknown>>): string[] {
  const fields = Object.entries(outputs).flatMap(([command, output]) => fieldsOf(output, `${command}: `));
  return [...new Set(fields)].filter((field) => !UNSTABLE.test(field)).toSorted();
}

function fieldsOf(value: unknown, path: string): string[] {
  if (value === null) return [];
  if (Array.isArray(value)) return [`${path} list`, ...value.flatMap((item) => fieldsOf(item, `${path}[]`))];
  if (typeof value !== 'object') return [`${path} ${typeof value}`];
  return Object.entries(value).flatMap(([key, member]) =>
    fieldsOf(member, `${path}.${/^[a-zA-Z]\w*$/.test(key) ? key : '*'}`),
  );
}
