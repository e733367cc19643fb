import { CLUSTER_BYTES, ENTRY_BYTES, READS_AS_ZEROS, readEntry, unsupported } from './format.ts';
import { checkDiskSize, checkQemuOpens, parseHeader } from './header.ts';
import type { Header } from './header.ts';

/** A qcow2 file that can be read at any place. */
export interface Qcow2File {
  readonly fileBytes: number;
  /** Resolves to exactly `length` bytes. Those after the end of the file are zeros. */
  read(offset: number, length: number): Promise<Uint8Array>;
}

/** Bytes of the disk that lie next to each other in the file. Both offsets are multiples of 64 KiB. */
export interface GuestRun {
  readonly guestOffset: number;
  readonly fileOffset: number;
  /** Ends with a cluster or with the disk. The file may end earlier, and the guest reads zeros from there on. */
  readonly length: number;
}

export interface GuestRuns {
  /** Size of the guest's disk. */
  readonly virtualBytes: number;
  /** The runs of each L2 table, in the order of the disk. The guest reads zeros elsewhere. Can be read once. */
  readonly tables: AsyncIterable<readonly GuestRun[]>;
}

/** QEMU's own limit. */
const MAX_CLUSTER_BYTES = 2 * 2 ** 20;

/**
 * Finds the guest's data in a qcow2 file with uncompressed clusters of 64 KiB to 2 MiB. Reads only the header and the
 * tables, which may lie anywhere. If it succeeds, `qemu-img convert -O raw` succeeds too, and writes the same disk.
 *
 * The file may be hostile. Each of its clusters can have one use only, so the work is proportional to the size of the
 * file. It takes one byte of memory for each cluster of the file, besides the L1 table and one L2 table.
 * @throws Qcow2Error QCOW2_UNSUPPORTED, also while `tables` is read; the errors of `file.read`
 */
export async function readGuestRuns(file: Qcow2File): Promise<GuestRuns> {
  const view = dataViewOf(await file.read(0, CLUSTER_BYTES));
  const header = parseHeader(view);
  if (header.clusterBytes < CLUSTER_BYTES || header.clusterBytes > MAX_CLUSTER_BYTES)
    throw unsupported('its clusters do not have 64 KiB to 2 MiB');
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
      throw unsupported('it names a place outside of the file');
    if (isUsed[cluster]) throw unsupported('it uses one cluster twice');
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

/** `start` is the place on the disk that the first entry of the L2 table describes. */
function runsOf(table: DataView, start: number, header: Header, use: (offset: number) => void): readonly GuestRun[] {
  const { clusterBytes, virtualBytes, version } = header;
  const zeroFlag = version === 3 ? READS_AS_ZEROS : 0;
  const entries = Math.min(clusterBytes / ENTRY_BYTES, Math.ceil((virtualBytes - start) / clusterBytes));
  const runs: { guestOffset: number; fileOffset: number; length: number }[] = [];
  for (let entry = 0; entry < entries; entry += 1) {
    const value = readEntry(table, entry);
    const fileOffset = value - (value & zeroFlag);
    if (fileOffset === 0) continue;
    use(fileOffset); // QEMU also checks the place of a cluster that reads as zeros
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
