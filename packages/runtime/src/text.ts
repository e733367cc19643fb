/** C0 and C1 control characters, DEL, bidirectional text controls, and the Unicode line and paragraph separators. */
const CONTROL = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;

/**
 * Makes text safe to print as a single line on a terminal. Control characters are replaced with escapes such as
 * `\u001b`, so a line of JSON keeps its meaning. The function is idempotent.
 */
export function printable(text: string): string {
  return text.replace(CONTROL, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** Deep-copies arrays and plain objects, applying `printable` to every string and key. */
export function printableData<T>(value: T): T {
  if (typeof value === 'string') return printable(value) as T;
  if (Array.isArray(value)) return value.map(printableData) as T;
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map((entry) => entry.map(printableData))) as T;
}

/** Returns whether two names are equal after Unicode normalization. A name also matches its `printable` form. */
export function isSameName(one: string, other: string): boolean {
  return normalName(one) === normalName(other);
}

/** Normalizes a name for `isSameName`. Takes quadratic time on long runs of combining marks. */
function normalName(name: string): string {
  return printable(name).normalize('NFKC');
}
