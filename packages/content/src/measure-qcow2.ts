export interface Qcow2Usage {
  /** The total size of the allocated clusters, uncompressed. */
  readonly dataBytes: number;
  readonly isCompressed: boolean;
}

const OFFSET_MASK = 0x00ff_ffff_ffff_fe00n;
const COMPRESSED = 1n << 62n;
const EXTENDED_L2 = 0b10000n;
const HEADER_BYTES = 80;
const ENTRY_BYTES = 8;
/** QEMU's limits. */
const CLUSTER_BITS = { min: 9, max: 21 };
const MAX_TABLE_BYTES = 32 * 2 ** 20;

/**
 * Counts the allocated clusters of a qcow2 file without an external data file, or resolves to undefined if the file is
 * truncated or corrupt. Table entries that `read` does not return are skipped. See QEMU's docs/interop/qcow2.rst.
 */
export async function measureQcow2(
  read: (position: number, length: number) => Promise<Buffer>,
  fileBytes: number,
): Promise<Qcow2Usage | undefined> {
  const readTable = async (offset: bigint, bytes: number, stride: number): Promise<bigint[] | undefined> => {
    if (bytes > MAX_TABLE_BYTES || Number(offset) + bytes > fileBytes) return undefined;
    const table = await read(Number(offset), bytes);
    return Array.from({ length: Math.floor(table.length / stride) }, (_, i) => table.readBigUInt64BE(i * stride));
  };
  if (fileBytes < HEADER_BYTES) return undefined;
  const header = await read(0, HEADER_BYTES);
  const clusterBits = header.readUInt32BE(20);
  if (clusterBits < CLUSTER_BITS.min || clusterBits > CLUSTER_BITS.max) return undefined;
  const clusterBytes = 2 ** clusterBits;
  const isExtended = header.readUInt32BE(4) >= 3 && (header.readBigUInt64BE(72) & EXTENDED_L2) !== 0n;
  const compressedMask = (1n << BigInt(70 - clusterBits)) - 1n;
  const l1 = await readTable(header.readBigUInt64BE(40), header.readUInt32BE(36) * ENTRY_BYTES, ENTRY_BYTES);
  if (!l1) return undefined;
  let dataBytes = 0;
  let isCompressed = false;
  // Reading each table only once bounds the work for a malicious file.
  for (const offset of new Set(l1.map((entry) => entry & OFFSET_MASK).filter((entry) => entry !== 0n))) {
    const l2 = await readTable(offset, clusterBytes, isExtended ? 2 * ENTRY_BYTES : ENTRY_BYTES);
    if (!l2 || l2.some((entry) => (entry & (entry & COMPRESSED ? compressedMask : OFFSET_MASK)) >= fileBytes))
      return undefined;
    isCompressed ||= l2.some((entry) => entry & COMPRESSED);
    dataBytes += clusterBytes * l2.filter((entry) => entry & (COMPRESSED | OFFSET_MASK)).length;
  }
  return { dataBytes, isCompressed };
}
