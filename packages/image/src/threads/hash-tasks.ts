import { createHash } from 'node:crypto';

/** A part of what is hashed, in order. */
export type HashTask = { readonly bytes: ArrayBuffer; readonly length: number } | { readonly zeros: number };

export interface Hashing {
  add(task: HashTask): void;
  /** Ends the hash and returns it in hexadecimal. */
  digest(): string;
}

const zeros = new Uint8Array(1024 * 1024);

export function createHashing(algorithm: string): Hashing {
  const hash = createHash(algorithm);
  return {
    add(task) {
      if ('bytes' in task) return void hash.update(new Uint8Array(task.bytes, 0, task.length));
      for (let rest = task.zeros; rest > 0; rest -= zeros.length)
        hash.update(zeros.subarray(0, Math.min(rest, zeros.length)));
    },
    digest: () => hash.digest('hex'),
  };
}
