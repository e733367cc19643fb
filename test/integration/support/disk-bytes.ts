import type { Random } from '@quarry/runtime';

/** Returns random data with the signature of a partition table, so that a seeded directory takes it under any name. */
export function diskBytes(random: Random, length: number): Uint8Array {
  const bytes = random.bytes(length);
  bytes.set(Buffer.from('EFI PART'), 512);
  return bytes;
}
