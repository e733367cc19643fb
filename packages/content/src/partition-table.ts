/** Classifies the first sector of a disk. For its layout, see the UEFI specification, section 5.2. */

const ENTRY_OFFSETS = [446, 462, 478, 494];
const ENTRY_BYTES = 16;
const PROTECTIVE_MBR = 0xee;

/** Whether the first sector is an MBR. A FAT boot sector has the same signature, but no partition table. */
export function hasPartitionTable(head: Buffer): boolean {
  const isFat = head[0x10] === 2 && head[0x15] === 0xf8;
  return head[510] === 0x55 && head[511] === 0xaa && !isFat;
}

/**
 * Whether the disk has a partition table that Nova 2024.2 and later reject, through the GPT inspector of oslo.utils.
 * Earlier releases do not inspect partition tables.
 */
export function hasNonstandardPartitionTable(head: Buffer): boolean {
  if (!hasPartitionTable(head)) return false;
  const entries = ENTRY_OFFSETS.map((at) => head.subarray(at, at + ENTRY_BYTES));
  const used = entries.filter((entry) => entry[4] !== 0);
  const isNonstandardGpt = (entry: Buffer): boolean =>
    entry !== entries[0] || used.length > 1 || entry.readUIntBE(1, 3) !== 0x200 || entry.readUInt32LE(8) !== 1;
  return (
    used.length === 0 ||
    entries.some(([boot]) => boot !== 0 && boot !== 0x80) ||
    used.some((entry) => entry[4] === PROTECTIVE_MBR && isNonstandardGpt(entry))
  );
}
