import { createCipheriv } from 'node:crypto';

/**
 * Generates incompressible, deterministic bytes: an AES-128-CTR keystream whose key is built from the three numbers.
 */
export function randomData(length: number, numbers: readonly [number, number, number]): Buffer {
  const key = Buffer.alloc(16);
  for (const [index, number] of numbers.entries()) key.writeUInt32LE(number >>> 0, 4 * index);
  return createCipheriv('aes-128-ctr', key, Buffer.alloc(16)).update(Buffer.alloc(length));
}

/**
 * Makes random data compressible by overwriting bytes after `from` with short repeats of earlier bytes. The result
 * resembles a Linux guest's binaries: it compresses to a third of its size, and qemu-img takes just as long to
 * decompress it.
 */
export function addRepeats(bytes: Buffer, from: number): void {
  for (let at = from; at < bytes.length - 32;) {
    const random = bytes.readUInt32LE(at + 4);
    const distance = 1 + ((random >>> 8) % Math.min(at, 2048));
    const end = at + 4 + (random & 15);
    for (; at < end; at += 1) bytes[at] = bytes[at - distance] ?? 0;
    at += (random >>> 4) % 5;
  }
}

export const SECTOR_BYTES = 512;
export const PARTITION_AT: number = 2 ** 20;
const PARTITIONS_AT = 446;
const BOOT_SIGNATURE_AT = 510;

/**
 * Writes a partition table that Nova accepts, with one bootable Linux partition of `partitionBytes` at `PARTITION_AT`.
 */
export function writePartitionTable(sector: Buffer, partitionBytes: number): void {
  sector.fill(0, PARTITIONS_AT, BOOT_SIGNATURE_AT).set([0x80, 0, 0, 0, 0x83], PARTITIONS_AT);
  sector.writeUInt32LE(PARTITION_AT / SECTOR_BYTES, PARTITIONS_AT + 8);
  sector.writeUInt32LE(partitionBytes / SECTOR_BYTES, PARTITIONS_AT + 12);
  sector.writeUInt16BE(0x55aa, BOOT_SIGNATURE_AT);
}
