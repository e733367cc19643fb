/**
 * A deterministic random integer generator for test images. The runtime package's `Random` is too slow for hundreds of
 * millions of values, and accepts only one seed. The sequence must never change, because tests depend on fixed seeds.
 * Integer arithmetic makes the sequence identical on every machine.
 */
export interface Prng {
  /** Returns a uniformly distributed integer in [0, 2^32). */
  next32(): number;
  /** Returns a uniformly distributed integer in [0, count). `count` can be at most 2^31. */
  below(count: number): number;
}

/** xoshiro128** (Blackman and Vigna, 2018). Each seed word, and the order of the words, affects the entire sequence. */
export function createPrng(...words: readonly number[]): Prng {
  let mixed = 0x243f6a88;
  for (const word of words) mixed = avalanche((mixed ^ (word >>> 0)) + 0x9e3779b9);
  let a = avalanche(mixed + 1);
  let b = avalanche(mixed + 2);
  let c = avalanche(mixed + 3);
  let d = avalanche(mixed + 4) | 1; // an all-zero state would produce only zeros

  const next32 = (): number => {
    const scrambled = Math.imul(b, 5);
    const result = Math.imul((scrambled << 7) | (scrambled >>> 25), 9) >>> 0;
    const shifted = b << 9;
    c ^= a;
    d ^= b;
    b ^= c;
    a ^= d;
    c ^= shifted;
    d = (d << 11) | (d >>> 21);
    return result;
  };
  // The multiplication and division round identically on every machine, and never round up to `count`.
  return { next32, below: (count) => Math.floor((next32() * count) / 0x1_0000_0000) };
}

/** The murmur3 finalizer: a bijection on 32-bit words in which each input bit flips about half of the output bits. */
function avalanche(word: number): number {
  let z = word >>> 0;
  z = Math.imul(z ^ (z >>> 16), 0x85ebca6b);
  z = Math.imul(z ^ (z >>> 13), 0xc2b2ae35);
  return (z ^ (z >>> 16)) >>> 0;
}
