import type { Prng } from './prng.ts';

/** A pool of short byte strings. Repeating them makes generated data about as compressible as real data. */
export interface Fragments {
  readonly count: number;
  /** Copies fragment `which` into `target` at offset `at`, truncating it at `to`. Returns the end offset. */
  copy(which: number, target: Buffer, at: number, to: number): number;
}

export function createFragments(prng: Prng, create: (prng: Prng) => number[], count: number): Fragments {
  const starts = new Uint32Array(count + 1);
  const bytes: number[] = [];
  for (let i = 0; i < count; i += 1) {
    for (const byte of create(prng)) bytes.push(byte);
    starts[i + 1] = bytes.length;
  }
  const pool = Buffer.from(bytes);
  return {
    count,
    copy(which, target, at, to) {
      const from = starts[which] ?? 0;
      const end = Math.min(starts[which + 1] ?? 0, from + to - at);
      pool.copy(target, at, from, end);
      return at + end - from;
    },
  };
}
