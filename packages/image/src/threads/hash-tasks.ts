import type { Hash } from 'node:crypto';

/** A part of what is hashed, in order. */
export type HashTask = { readonly bytes: ArrayBuffer; readonly length: number } | { readonly zeros: number };

const zeros = new Uint8Array(1024 * 1024);

export function hashZeros(hash: Hash, count: number): void {
  for (let rest = count; rest > 0; rest -= zeros.length) hash.update(zeros.subarray(0, Math.min(rest, zeros.length)));
}
