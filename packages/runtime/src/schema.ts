/**
 * Shared building blocks for the `valibot` schemas that validate data from files and from other hosts.
 *
 * State files use `v.looseObject`, which preserves fields written by a newer version. Hand-written files use
 * `strictTable`. A schema's message must complete the sentence "must be …".
 */
import * as v from 'valibot';

/** A schema whose output type the compiler checks against `T`. */
export type Schema<T> = v.GenericSchema<unknown, T>;

/** Accepts any plain object. The `valibot` object schemas would also accept arrays and dates. */
export const anyTable: v.GenericSchema<Record<string, unknown>> = v.custom(
  (value) => Object.prototype.toString.call(value) === '[object Object]',
  'a table',
);

export const finite: v.GenericSchema<number> = v.pipe(v.number(), v.finite('a finite number'));
export const amount: v.GenericSchema<number> = v.pipe(finite, v.minValue(0));

/** A branded string type, such as an ID. Its format is not validated. */
export const textAs = <T extends string>(): Schema<T> => v.string() as Schema<string> as Schema<T>;

/** The first validation failure found in a value. */
export interface Problem {
  readonly kind: 'unknown' | 'missing' | 'bad';
  /** The path to the key, such as `images[1].size`. Empty for the root value. */
  readonly key: string;
  /** Completes the sentence "must be …". For an unknown key, it lists the known keys instead. */
  readonly description: string;
  /** The offending value, which may contain a secret. */
  readonly value: unknown;
}

const TYPE_DESCRIPTIONS: Readonly<Record<string, string>> = {
  string: 'a string',
  number: 'a number',
  boolean: 'true or false',
  Object: 'an object',
  Array: 'a list',
};

/** Replaces the default `valibot` messages, which would quote the value. */
const message = ({ expected }: v.BaseIssue<unknown>): string =>
  TYPE_DESCRIPTIONS[expected ?? ''] ?? expected ?? 'valid';

/** Returns the schema's output, or throws the error that `fail` creates. */
export function parseWith<T>(schema: Schema<T>, value: unknown, fail: (problem: Problem) => Error): T {
  const { issues, output } = v.safeParse(schema, value, { message, abortEarly: true });
  if (!issues) return output;
  const [{ path = [], expected, message: description }] = issues;
  const key = path.map(({ key }) => (typeof key === 'number' ? `[${key}]` : `.${String(key)}`)).join('');
  const keyProblem = expected === 'never' ? 'unknown' : 'missing';
  const kind = path.at(-1)?.origin === 'key' ? keyProblem : 'bad';
  throw fail({ kind, key: key.replace(/^\./, ''), description, value: path.length > 0 ? path.at(-1)?.value : value });
}

/** Returns undefined if the value does not match the schema. */
export function tryParse<T>(schema: Schema<T>, value: unknown): T | undefined {
  const { success, output } = v.safeParse(schema, value, { abortEarly: true });
  return success ? output : undefined;
}

/** Returns undefined if the text is not valid JSON or does not match the schema. */
export function tryJson<T>(schema: Schema<T>, text: string): T | undefined {
  return tryParse(v.pipe(v.string(), v.parseJson(), schema), text);
}

/** Creates a parser for a JSON file. Its TypeError identifies the key but never quotes content, which may be secret. */
export function fromJson<T>(schema: Schema<T>, file?: string): (text: string) => T {
  const fail = (why: string): Error => new TypeError(file === undefined ? why : `${file} is damaged: ${why}`);
  return (text) => {
    let value: unknown;
    try {
      value = JSON.parse(text);
    } catch (error) {
      throw fail(`it is not valid JSON${/ \(line \d+ column \d+\)$/.exec(String(error))?.[0] ?? ''}`);
    }
    return parseWith(schema, value, ({ kind, key, description }) =>
      fail(`${key || 'it'} ${kind === 'missing' ? 'is missing' : `must be ${description}`}`),
    );
  };
}

/**
 * A schema for a hand-written value. Every failure uses `description` as its message, such as `a size such as 64MiB`.
 * The value is also rejected if `schema` transforms it to undefined.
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

/**
 * A schema for a hand-written table. Unknown keys are reported first, because a misspelled key also shows up as a
 * missing one.
 */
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
