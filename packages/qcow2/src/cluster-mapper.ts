import {
  CLUSTER_BITS,
  CLUSTER_BYTES,
  ENTRIES_PER_TABLE,
  ENTRY_BYTES,
  MAGIC,
  READS_AS_ZEROS,
  unsupported,
} from './format.ts';

/**
 * Finds the guest's data in a qcow2 file that is read once, from front to back. Each table must come before the
 * clusters that it names, as in all files that `qemu-img convert` writes.
 *
 * The file may be hostile. Each of its clusters can have one use only, so the work is proportional to the size of the
 * file. The mapper takes 4 bytes of memory for each cluster of the file, at most 4 MiB.
 */
export interface ClusterMapper {
  /** Size of the guest's disk. Known after the first cluster. */
  readonly virtualBytes: number;
  /**
   * Takes the next 64 KiB of the file; the last cluster is padded with zeros. Returns the number of the guest cluster
   * whose data they are, or undefined. The guest reads zeros in all clusters that are never returned.
   * @throws Qcow2Error QCOW2_UNSUPPORTED
   */
  next(cluster: Uint8Array): number | undefined;
}

/** Maximum size of a disk. Its L1 table fits into one cluster. */
const MAX_VIRTUAL_BYTES = 2 ** 40;
/** Maximum size of a file. Callers keep a few numbers for each of its clusters, too. */
export const MAX_FILE_BYTES: number = 64 * 2 ** 30;
const SECTOR_BYTES = 512;

/** Incompatible features that do not change where data is: lazy refcounts, and the kind of compression. */
const HARMLESS_FEATURES = 0b1001;
const FEATURES: readonly (readonly [bit: number, name: string])[] = [
  [0b10, 'it is marked as corrupt'],
  [0b100, 'its data is in another file'],
  [0b10000, 'it has subclusters'],
];

/** Bits in the upper half of a table entry. */
const IS_COMPRESSED = 0x40000000;
const RESERVED = 0x3f000000;
const OFFSET = 0x00ffffff;

/** The use of a cluster of the file. A positive number is 1 + a guest cluster; -2 - i is the L2 table of L1 entry i. */
const UNUSED = 0;
const L1_TABLE = -1;

/** `fileBytes` is at most MAX_FILE_BYTES. */
export function createClusterMapper(fileBytes: number): ClusterMapper {
  const uses = new Int32Array(Math.ceil(fileBytes / CLUSTER_BYTES));
  let header = { virtualBytes: 0, l1Offset: 0, version: 0 };
  let at = -1;

  const assign = (offset: number, use: number): void => {
    const cluster = offset / CLUSTER_BYTES;
    if (!Number.isInteger(cluster) || cluster >= uses.length) throw unsupported('it names a place outside of the file');
    if (cluster <= at) throw unsupported('a table comes after a cluster that it names');
    if (uses[cluster] !== UNUSED) throw unsupported('it uses one cluster twice');
    uses[cluster] = use;
  };
  const readTable = (table: DataView, entries: number, useOf: (entry: number) => number, zeroFlag: number): void => {
    for (let entry = 0; entry < Math.min(entries, ENTRIES_PER_TABLE); entry += 1) {
      const high = table.getUint32(entry * ENTRY_BYTES);
      const low = table.getUint32(entry * ENTRY_BYTES + 4);
      if ((high & IS_COMPRESSED) !== 0) throw unsupported('it is compressed');
      if ((high & RESERVED) !== 0) throw unsupported('a table has unknown flags');
      const offset = (high & OFFSET) * 2 ** 32 + low;
      if (offset !== 0 && (low & zeroFlag) === 0) assign(offset, useOf(entry));
    }
  };

  return {
    get virtualBytes() {
      return header.virtualBytes;
    },
    next(cluster) {
      at += 1;
      const use = uses[at] ?? UNUSED;
      if (use > 0) return use - 1;
      const view = new DataView(cluster.buffer, cluster.byteOffset, CLUSTER_BYTES);
      const guestClusters = Math.ceil(header.virtualBytes / CLUSTER_BYTES);
      if (at === 0) {
        header = parseHeader(view);
        assign(header.l1Offset, L1_TABLE);
      } else if (use === L1_TABLE) {
        readTable(view, Math.ceil(guestClusters / ENTRIES_PER_TABLE), (entry) => -2 - entry, 0);
      } else if (use !== UNUSED) {
        const first = (-2 - use) * ENTRIES_PER_TABLE;
        const zeroFlag = header.version === 3 ? READS_AS_ZEROS : 0;
        readTable(view, guestClusters - first, (entry) => 1 + first + entry, zeroFlag);
      }
      return undefined;
    },
  };
}

function parseHeader(header: DataView): { virtualBytes: number; l1Offset: number; version: number } {
  const version = header.getUint32(4);
  if (header.getUint32(0) !== MAGIC) throw unsupported('it is not a qcow2 image');
  if (version !== 2 && version !== 3) throw unsupported(`it has version ${version}`);
  if (header.getBigUint64(8) !== 0n) throw unsupported('it has a backing file');
  if (header.getUint32(20) !== CLUSTER_BITS) throw unsupported(`its clusters do not have ${CLUSTER_BYTES / 1024} KiB`);
  if (header.getUint32(32) !== 0) throw unsupported('it is encrypted');
  const features = version === 2 ? 0n : header.getBigUint64(72);
  for (const [bit, reason] of FEATURES) if ((features & BigInt(bit)) !== 0n) throw unsupported(reason);
  if ((features & ~BigInt(HARMLESS_FEATURES)) !== 0n) throw unsupported('it has unknown features');
  const virtualBytes = Number(header.getBigUint64(24));
  if (virtualBytes > MAX_VIRTUAL_BYTES) throw unsupported('its disk is larger than 1 TiB');
  if (virtualBytes === 0 || virtualBytes % SECTOR_BYTES !== 0) throw unsupported('its disk has no whole sectors');
  const l1Entries = header.getUint32(36);
  if (l1Entries * ENTRIES_PER_TABLE * CLUSTER_BYTES < virtualBytes) throw unsupported('its L1 table is too short');
  return { virtualBytes, l1Offset: Number(header.getBigUint64(40)), version };
}
