import { CodedError } from '@quarry/runtime';

// The format: https://www.qemu.org/docs/master/interop/qcow2.html. All numbers are big-endian.
// The L1 table names L2 tables, and each L2 table names 8,192 clusters. All of them are clusters of the file.
export const MAGIC = 0x514649fb;
/** QEMU's default. `readGuestRuns` also supports other sizes. */
export const CLUSTER_BITS = 16;
export const CLUSTER_BYTES = 65536;
/** Size of an entry of the L1 table, the L2 tables and the refcount table. */
export const ENTRY_BYTES = 8;
export const ENTRIES_PER_TABLE = 8192;

/** Lowest bit of an L2 entry: the guest reads zeros. */
export const READS_AS_ZEROS = 1;

/** The image is damaged, or has a feature that this package does not support. The message names it. */
export class Qcow2Error extends CodedError<'QCOW2_UNSUPPORTED'> {}

export function unsupported(reason: string): Qcow2Error {
  return new Qcow2Error('QCOW2_UNSUPPORTED', `the qcow2 image cannot be used: ${reason}`);
}

/** Bits in the upper half of a table entry. */
const IS_COMPRESSED = 0x40000000;
const RESERVED = 0x3f000000;
const OFFSET = 0x00ffffff;

/**
 * The place in the file that an entry of a table names, plus its lowest bits, such as READS_AS_ZEROS. 0 means none.
 * @throws Qcow2Error QCOW2_UNSUPPORTED
 */
export function readEntry(table: DataView, entry: number): number {
  const high = table.getUint32(entry * ENTRY_BYTES);
  if ((high & IS_COMPRESSED) !== 0) throw unsupported('it is compressed');
  if ((high & RESERVED) !== 0) throw unsupported('a table has unknown flags');
  return (high & OFFSET) * 2 ** 32 + table.getUint32(entry * ENTRY_BYTES + 4);
}
