import { CodedError } from '@quarry/runtime';

// Format specification: https://www.qemu.org/docs/master/interop/qcow2.html. All numbers are big-endian. The L1 table
// points to L2 tables, and each L2 table points to 8,192 data clusters. Tables and data are all stored in clusters of
// the file.
export const MAGIC = 0x514649fb;
/** QEMU's default cluster size. `readGuestRuns` also supports other sizes. */
export const CLUSTER_BITS = 16;
export const CLUSTER_BYTES = 65536;
/** Size of one entry in the L1 table, an L2 table or the refcount table. */
export const ENTRY_BYTES = 8;
export const ENTRIES_PER_TABLE = 8192;

/** The lowest bit of an L2 entry, which indicates that the cluster reads as zeros. */
export const READS_AS_ZEROS = 1;

/** The image is corrupt or uses a feature that this package does not support. The message gives the reason. */
export class Qcow2Error extends CodedError<'QCOW2_UNSUPPORTED'> {}

export function unsupported(reason: string): Qcow2Error {
  return new Qcow2Error('QCOW2_UNSUPPORTED', `the qcow2 image cannot be used: ${reason}`);
}

/** Bit masks for the upper 32 bits of a table entry. */
const IS_COMPRESSED = 0x40000000;
const RESERVED = 0x3f000000;
const OFFSET = 0x00ffffff;

/**
 * Returns the file offset in a table entry, including low flag bits such as READS_AS_ZEROS. 0 means unallocated.
 * @throws Qcow2Error QCOW2_UNSUPPORTED
 */
export function readEntry(table: DataView, entry: number): number {
  const high = table.getUint32(entry * ENTRY_BYTES);
  if ((high & IS_COMPRESSED) !== 0) throw unsupported('it is compressed');
  if ((high & RESERVED) !== 0) throw unsupported('a table has unknown flags');
  return (high & OFFSET) * 2 ** 32 + table.getUint32(entry * ENTRY_BYTES + 4);
}
