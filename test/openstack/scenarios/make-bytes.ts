import { createHash } from 'node:crypto';

/** Generates incompressible, non-repeating bytes. The same name always produces the same bytes. */
export function makeBytes(name: string, length: number): Buffer {
  return createHash('shake128', { outputLength: length }).update(name).digest();
}
