/**
 * Shared parts for schemas of `valibot`, which check what Quarry reads from files and from other hosts.
 *
 * State files use `v.looseObject`: it keeps the fields that a newer version wrote. Files that people write use
 * `strictTable`. The message of a schema completes the sentence "must be …".
 */
import * as v from 'valibot';

/** A schema whose output the compiler compares with `T`. */
export type Schema<T> = v.GenericSchema<unknown, T>;

/** Any object with named fields. The object schemas of `valibot` also accept lists and dates. */
export const anyTable: v.GenericSchema<Record<string, unknown>> = v.custom(
  (value) => Object.prototype.toString.call(value) === '[object Object]',
  'a table',
);

export const finite: v.GenericSchema<number> = v.pipe(v.number(), v.finite('a finite number'));
export const amount: v.GenericSchema<number> = v.pipe(finite, v.minValue(0));

/** A string that has a type of its own, such as an id. Its form is not checked. */
export const textAs = <T extends string>(): Schema<T> => v.string() as Schema<string> as Schema<T>;

/** The first thing that is wrong with a value. */
export interface Problem {
  readonly kind: 'unknown' | 'missing' | 'bad';
  /** Such as `images[1].size`. Empty for the whole value. */
  readonly key: string;
  /** Completes "must be …". For an unknown key: the known keys. */
  readonly description: string;
  /** May be a secret. */
  readonly value: unknown;
}

const WORDS: Readonly<Record<string, string>> = {
  string: 'a string',
  number: 'a number',
  boolean: 'true or false',
  Object: 'an object',
  Array: 'a list',
};

/** Replaces the messages of `valibot`, which quote the value. */
const message = ({ expected }: v.BaseIssue<unknown>): string => WORDS[expected ?? ''] ?? expected ?? 'valid';

/** Returns the output of the schema, or throws the error that `fail` makes. */
export function parseWith<T>(schema: Schema<T>, value: unknown, fail: (problem: Problem) => Error): T {
  const { issues, output } = v.safeParse(schema, value, { message, abortEarly: true });
  if (!issues) return output;
  const [{ path = [], expected, message: description }] = issues;
  const key = path.map(({ key }) => (typeof key === 'number' ? `[${key}]` : `.${String(key)}`)).join('');
  const keyProblem = expected === 'never' ? 'unknown' : 'missing';
  const kind = path.at(-1)?.origin === 'key' ? keyProblem : 'bad';
  throw fail({ kind, key: key.replace(/^\./, ''), description, value: path.length > 0 ? path.at(-1)?.value : value });
}

/** Undefined if the value does not match the schema. */
export function tryParse<T>(schema: Schema<T>, value: unknown): T | undefined {
  const { success, output } = v.safeParse(schema, value, { abortEarly: true });
  return success ? output : undefined;
}

/** Undefined if the text is not JSON, or does not match the schema. */
export function tryJson<T>(schema: Schema<T>, text: string): T | undefined {
  return tryParse(v.pipe(v.string(), v.parseJson(), schema), text);
}

/** Makes a parser for a JSON file. Its TypeError names the key, but quotes no content, which may be a secret. */
export function fromJson<T>(schema: Schema<T>, file?: string): (text: string) => T {
  const fail = (why: string): Error => new TypeError(file === undefined ? why : `${file} is damaged: ${why}`);
  return (text) => {
    let value: unknown;
    try {
      value = JSON.parse(text);
    } catch (error) {
      throw fail(`it is not JSON${/ \(line \d+ column \d+\)$/.exec(String(error))?.[0] ?? ''}`);
    }
    return parseWith(schema, value, ({ kind, key, description }) =>
      fail(`${key || 'it'} ${kind === 'missing' ? 'is missing' : `must be ${description}`}`),
    );
  };
}

/**
 * A value that people write. Whatever is wrong with it, the message is `description`, such as `a size such as 64MiB`.
 * The value is also refused if `schema` turns it into undefined.
 */
export function described<T>(description: string, schema: Schema<T | undefined>): Schema<T> {
  return v.pipe(
    v.unknown(),
    v.description(description),
    v.transform((value) => tryParse(schema, value)),
    v.custom<T & {}>((value) => value !== undefined, description),
  );
}

export function choice<const T extends string>(...words: readonly T[]): Schema<T> {
  return described(`one of ${words.map((word) => JSON.stringify(word)).join(', ')}`, v.picklist(words));
}

/** A table that people write. An unknown key is reported first, because a misspelt key also causes a missing one. */
export function strictTable<Entries extends Readonly<Record<string, Schema<unknown>>>>(
  entries: Entries,
  description = 'a table',
): Schema<v.InferOutput<v.ObjectSchema<Entries, undefined>>> {
  const names = Object.keys(entries);
  return v.pipe(
    described<unknown>(description, anyTable),
    v.strictObject(v.entriesFromList(names, v.optional(v.unknown())), names.join(', ')) as Schema<unknown>,
    v.object(entries, ({ path }) => v.getDescription(entries[String(path?.[0].key)] ?? anyTable) ?? 'given'),
  );
}
