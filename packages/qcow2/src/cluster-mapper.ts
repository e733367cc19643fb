import { CLUSTER_BYTES, ENTRIES_PER_TABLE, READS_AS_ZEROS, readEntry, unsupported } from './format.ts';
import { checkDiskSize, parseHeader } from './header.ts';
import type { Header } from './header.ts';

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
      const offset = readEntry(table, entry);
      if (offset !== 0 && (offset & zeroFlag) === 0) assign(offset, useOf(entry));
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
        header = parseSupportedHeader(view);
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

function parseSupportedHeader(view: DataView): Header {
  const header = parseHeader(view);
  if (header.clusterBytes !== CLUSTER_BYTES) throw unsupported(`its clusters do not have ${CLUSTER_BYTES / 1024} KiB`);
  if (header.virtualBytes > MAX_VIRTUAL_BYTES) throw unsupported('its disk is larger than 1 TiB');
  checkDiskSize(header);
  return header;
}
