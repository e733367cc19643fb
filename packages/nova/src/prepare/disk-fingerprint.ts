import { createHash } from 'node:crypto';
import { limits } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId } from '@quarry/content';
import { digestsOfRawImage, type DiskDigests } from './compare-disks.ts';

/** Identifies the contents of a disk, whatever its format. Seeders store these values, so they must never change. */
export interface DiskFingerprint {
  readonly rawBytes: number;
  /** The SHA-256 hash, in hex, of each data cluster's number (64 bits, big-endian) followed by its digest. */
  readonly digest: string;
}

export function fingerprintOf(rawBytes: number, disk: DiskDigests): DiskFingerprint {
  const { digestBytes } = limits;
  const entryBytes = 8 + digestBytes;
  const hash = createHash('sha256');
  for (const { first, digests } of disk) {
    const count = digests.length / digestBytes;
    const entries = Buffer.alloc(count * entryBytes);
    for (let i = 0; i < count; i += 1) {
      entries.writeBigUInt64BE(BigInt(first + i), i * entryBytes);
      entries.set(digests.subarray(i * digestBytes, (i + 1) * digestBytes), i * entryBytes + 8);
    }
    hash.update(entries);
  }
  return { rawBytes, digest: hash.digest('hex') };
}

/** @throws the same errors as `digestsOfRawImage` */
export function fingerprintOfRawImage(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
): DiskFingerprint {
  return fingerprintOf(manifest.imageBytes, digestsOfRawImage(manifest, descriptorOf));
}
