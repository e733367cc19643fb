import { ContentError } from '../src/limits.ts';
import type { ContentErrorCode } from '../src/limits.ts';

/** Runs a function that must throw a ContentError, and returns the error code. Other errors are rethrown. */
export function errorCodeOf(run: () => unknown): ContentErrorCode {
  try {
    run();
  } catch (error) {
    if (error instanceof ContentError) return error.code;
    throw error;
  }
  throw new Error('expected a ContentError, but nothing was thrown');
}

/** Returns the result of `run`, or undefined if it throws a ContentError. Other errors are rethrown. */
export function unlessRejected<T>(run: () => T): T | undefined {
  try {
    return run();
  } catch (error) {
    if (error instanceof ContentError) return undefined;
    throw error;
  }
}

const COLUMNS = ['Float64Array', 'Int32Array', 'Uint32Array', 'Uint16Array'] as const;

/**
 * Returns the total size of the typed arrays that `run` allocates by length, which measures how much memory a declared
 * count can make a decoder allocate.
 */
export function allocatedBytes(run: () => unknown): number {
  let bytes = 0;
  const originals = COLUMNS.map((name) => [name, globalThis[name]] as const);
  for (const [name, original] of originals) {
    const counting = new Proxy(original, {
      construct(target, args: unknown[], newTarget) {
        if (typeof args[0] === 'number') bytes += args[0] * target.BYTES_PER_ELEMENT;
        return Reflect.construct(target, args, newTarget) as object;
      },
    });
    Object.assign(globalThis, { [name]: counting });
  }
  try {
    run();
  } finally {
    for (const [name, original] of originals) Object.assign(globalThis, { [name]: original });
  }
  return bytes;
}
