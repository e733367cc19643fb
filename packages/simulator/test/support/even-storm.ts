import type { Storm } from '@quarry/scenario';
import { tinyStorm } from './tiny-storm.ts';

export const RATE = 25e6;
const CHUNKS = 1024;
export const IMAGE_BYTES: number = CHUNKS * 65_536;
/** The time to transfer the image over one link: 2.7 s. */
export const IMAGE_MS: number = (1000 * IMAGE_BYTES) / RATE;

/**
 * Builds a scenario in which identical hosts concurrently fetch a 64 MiB image from one seeder with the same link rate.
 */
export function evenStorm(
  count: number,
  changes: Partial<Omit<Storm, 'origin'>> & { readonly origin?: Partial<Storm['origin']> } = {},
): Storm {
  const links = { zone: 0, upBytesPerSecond: RATE, downBytesPerSecond: RATE, diskWriteBytesPerSecond: Infinity };
  const hosts = Array.from({ length: count }, (_, i) => ({ ...links, name: `h${i}` }));
  return tinyStorm({
    hosts,
    packs: [{ chunks: CHUNKS }],
    images: [{ name: 'vm', runs: [{ pack: 0, firstChunk: 0, chunkCount: CHUNKS }] }],
    unshelves: hosts.map((_, host) => ({ host, image: 0, atMs: 0 })),
    ...changes,
    origin: { ...tinyStorm().origin, bytesPerSecond: RATE, ...changes.origin },
  });
}
