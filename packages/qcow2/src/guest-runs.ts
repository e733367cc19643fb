import { CLUSTER_BYTES, ENTRY_BYTES, READS_AS_ZEROS, readEntry, unsupported } from './format.ts';
import { checkDiskSize, checkQemuOpens, parseHeader } from './header.ts';
import type { Header } from './header.ts';

/** Random read access to a qcow2 file. */
export interface Qcow2File {
  readonly fileBytes: number;
  /** Resolves to exactly `length` bytes, padded with zeros beyond the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>;
}

/** A range of the guest disk that is stored contiguously in the file. Both offsets are multiples of 64 KiB. */
export interface GuestRun {
  readonly guestOffset: number;
  readonly fileOffset: number;
  /**
   * Length in bytes. The run ends at a cluster boundary or at the end of the disk. Any part beyond the end of the file
   * reads as zeros.
   */
  readonly length: number;
}

export interface GuestRuns {
  /** Virtual size of the guest disk. */
  readonly virtualBytes: number;
  /**
   * The runs of each L2 table, in guest order. Everything outside these runs reads as zeros. Can be iterated only once.
   */
  readonly tables: AsyncIterable<readonly GuestRun[]>;
}

/** The largest cluster size that QEMU supports. */
const MAX_CLUSTER_BYTES = 2 * 2 ** 20;

/**
 * Maps the guest data of a qcow2 file that has uncompressed clusters of 64 KiB to 2 MiB. Reads only the header and the
 * tables, which can be anywhere in the file. If this function succeeds, `qemu-img convert -O raw` also succeeds and
 * produces the same disk.
 *
 * The file may be malicious. It is rejected if it references any cluster twice, which keeps the work proportional to
 * the file size. Memory use is one byte per cluster of the file, plus the L1 table and one L2 table.
 * @throws Qcow2Error QCOW2_UNSUPPORTED, including while iterating over `tables`; errors from `file.read`
 */
export async function readGuestRuns(file: Qcow2File): Promise<GuestRuns> {
  const view = dataViewOf(await file.read(0, CLUSTER_BYTES));
  const header = parseHeader(view);
  if (header.clusterBytes < CLUSTER_BYTES || header.clusterBytes > MAX_CLUSTER_BYTES)
    throw unsupported('its cluster size is not between 64 KiB and 2 MiB');
  checkDiskSize(header);
  checkQemuOpens(view, header, file.fileBytes);
  return { virtualBytes: header.virtualBytes, tables: readTables(file, header) };
}

async function* readTables(file: Qcow2File, header: Header): AsyncGenerator<readonly GuestRun[], void, undefined> {
  const { clusterBytes, virtualBytes, l1Offset } = header;
  const isUsed = new Uint8Array(Math.ceil(file.fileBytes / clusterBytes));
  const use = (offset: number): void => {
    const cluster = offset / clusterBytes;
    if (!Number.isInteger(cluster) || cluster >= isUsed.length)
      throw unsupported('it refers to an offset that is misaligned or outside of the file');
    if (isUsed[cluster]) throw unsupported('it references the same cluster twice');
    isUsed[cluster] = 1;
  };
  const bytesPerTable = (clusterBytes / ENTRY_BYTES) * clusterBytes;
  const tableCount = Math.ceil(virtualBytes / bytesPerTable);
  const l1 = dataViewOf(await file.read(l1Offset, tableCount * ENTRY_BYTES));
  for (let at = 0; at < l1.byteLength; at += clusterBytes) use(l1Offset + at);
  for (let index = 0; index < tableCount; index += 1) {
    const offset = readEntry(l1, index);
    if (offset === 0) continue;
    use(offset);
    yield runsOf(dataViewOf(await file.read(offset, clusterBytes)), index * bytesPerTable, header, use);
  }
}

/** Converts an L2 table to runs. `start` is the guest offset that the table's first entry maps. */
function runsOf(table: DataView, start: number, header: Header, use: (offset: number) => void): readonly GuestRun[] {
  const { clusterBytes, virtualBytes, version } = header;
  const zeroFlag = version === 3 ? READS_AS_ZEROS : 0;
  const entries = Math.min(clusterBytes / ENTRY_BYTES, Math.ceil((virtualBytes - start) / clusterBytes));
  const runs: { guestOffset: number; fileOffset: number; length: number }[] = [];
  for (let entry = 0; entry < entries; entry += 1) {
    const value = readEntry(table, entry);
    const fileOffset = value - (value & zeroFlag);
    if (fileOffset === 0) continue;
    use(fileOffset); // QEMU validates the offset even for a zero cluster
    if (value & zeroFlag) continue;
    const guestOffset = start + entry * clusterBytes;
    const length = Math.min(clusterBytes, virtualBytes - guestOffset);
    const last = runs.at(-1);
    const continues =
      last && last.guestOffset + last.length === guestOffset && last.fileOffset + last.length === fileOffset;
    if (continues) last.length += length;
    else runs.push({ guestOffset, fileOffset, length });
  }
  return runs;
}

function dataViewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
