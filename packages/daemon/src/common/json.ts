/** Checks JSON from files and from other hosts. */

/** Describes a value from a file or another host: its type, a check, or its fields. It may have more fields. */
export type Shape =
  | 'string'
  | 'number'
  | 'boolean'
  | ((value: unknown) => boolean)
  | { readonly [name: string]: Shape };

/** `shape` must describe the type `T`. */
export function fits<T>(value: unknown, shape: Shape): value is T {
  if (typeof shape === 'string') return typeof value === shape;
  if (typeof shape === 'function') return shape(value);
  if (!isObject(value)) return false;
  return Object.entries(shape).every(([name, one]) => fits(value[name], one));
}

export function listOf(shape: Shape): Shape {
  return (value) => Array.isArray(value) && value.every((one) => fits(one, shape));
}

/** Also null or nothing. */
export function optional(shape: Shape): Shape {
  return (value) => (value ?? null) === null || fits(value, shape);
}

export function oneOf(...values: readonly unknown[]): Shape {
  return (value) => values.includes(value);
}

export const bytesBySource: Shape = { local: 'number', peer: 'number', seeder: 'number', origin: 'number' };

export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

export function isAmount(value: unknown): value is number {
  return typeof value === 'number' && Number.isFinite(value) && value >= 0;
}

/** Undefined if the text is not JSON. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** JSON has no Infinity, so null stands for "no limit" and "never". */
export function finiteOrNull(value: number): number | null {
  return value < Infinity ? value : null;
}
