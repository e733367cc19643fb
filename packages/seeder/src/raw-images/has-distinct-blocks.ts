/** Reads the block allocation table of a VHDX file ([MS-VHDX] 2.2.3 and 2.5). */
import { open } from 'node:fs/promises';

const MIB = 2 ** 20;
const REGIONS_AT = 192 * 1024;
const REGIONS_BYTES = 64 * 1024;
const FIRST_REGION_AT = 16;
const REGION_BYTES = 32;
/** GUID of the block allocation table region, in on-disk byte order. */
const TABLE_GUID = Buffer.from('6677c22d23f600429d64115e9bfd4a08', 'hex');
const ENTRY_BYTES = 8;
const STATE_MASK = 0b111;
const FULLY_PRESENT = 6;

/**
 * Whether all blocks of the virtual disk occupy non-overlapping ranges of the file. VHDX has no compression, so in that
 * case the disk cannot contain more data than the file. Call this only after qemu-img has accepted the file and
 * reported `blockBytes`.
 */
export async function hasDistinctBlocks(path: string, blockBytes: number): Promise<boolean> {
  await using file = await open(path);
  const { buffer: regions } = await file.read(Buffer.alloc(REGIONS_BYTES), { position: REGIONS_AT });
  let regionAt = FIRST_REGION_AT;
  while (regionAt + REGION_BYTES <= REGIONS_BYTES && !TABLE_GUID.equals(regions.subarray(regionAt, regionAt + 16)))
    regionAt += REGION_BYTES;
  if (regionAt + REGION_BYTES > REGIONS_BYTES) return false;
  const { size } = await file.stat();
  const tableAt = Number(regions.readBigUInt64LE(regionAt + 16));
  const tableEnd = Math.min(size, tableAt + regions.readUInt32LE(regionAt + 24));
  const usedMibs = new Uint8Array(Math.ceil(size / MIB));
  const buffer = Buffer.alloc(MIB);
  for (let position = tableAt; position < tableEnd; position += MIB) {
    const { bytesRead } = await file.read(buffer, { position, length: Math.min(MIB, tableEnd - position) });
    for (let at = 0; at + ENTRY_BYTES <= bytesRead; at += ENTRY_BYTES) {
      if ((buffer.readUInt8(at) & STATE_MASK) !== FULLY_PRESENT) continue;
      const firstMib = Number(buffer.readBigUInt64LE(at) / BigInt(MIB));
      const block = usedMibs.subarray(firstMib, firstMib + blockBytes / MIB);
      if (block.length === 0 || block.includes(1)) return false;
      block.fill(1);
    }
  }
  return true;
}
