/** C0, DEL, C1, the controls of bidirectional text, and the separators of lines and paragraphs. */
const CONTROL = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;

/**
 * Returns the text as one line that a terminal shows and does not obey. A control character becomes an escape such as
 * `\u001b`, so a line of JSON keeps its meaning. A second call changes nothing.
 */
export function printable(text: string): string {
  return text.replace(CONTROL, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** Copies arrays and plain objects, and applies `printable` to every text and key in them. */
export function printableData<T>(value: T): T {
  if (typeof value === 'string') return printable(value) as T;
  if (Array.isArray(value)) return value.map(printableData) as T;
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map((entry) => entry.map(printableData))) as T;
}

/** Whether two names are equal in any Unicode form. A name also equals its printed form. */
export function isSameName(one: string, other: string): boolean {
  return normalName(one) === normalName(other);
}

/** The form in which `isSameName` compares a name. Many combining marks in a row take quadratic time. */
function normalName(name: string): string {
  return printable(name).normalize('NFKC');
}
