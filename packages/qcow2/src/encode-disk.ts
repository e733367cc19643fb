import { CLUSTER_BITS, CLUSTER_BYTES, ENTRIES_PER_TABLE, ENTRY_BYTES, MAGIC, READS_AS_ZEROS } from './format.ts';

/**
 * A disk that overrides some 64 KiB clusters of its backing file. If there is no backing file, the clusters not listed
 * in `data` read as zeros.
 */
export interface OverlayDisk {
  readonly virtualBytes: number;
  /** Path of the raw backing file, 1 to 1,023 bytes. */
  readonly backingFile?: string | undefined;
  /** Guest clusters whose data is stored in the overlay, in ascending order. */
  readonly data: Uint32Array;
  /** Guest clusters that must read as zeros even though the backing file has data there, in ascending order. */
  readonly zeroed?: Uint32Array | undefined;
}

export interface EncodedDisk {
  /**
   * The file's header and tables, generated lazily. The caller appends the clusters listed in `OverlayDisk.data`, in
   * order.
   */
  readonly head: Iterable<Uint8Array<ArrayBuffer>>;
  readonly fileBytes: number;
}

const VERSION = 3;
const HEADER_BYTES = 104;
const BACKING_FORMAT_EXTENSION = 0xe2792aca;
const BACKING_FORMAT = 'raw';
const EXTENSION_HEAD_BYTES = 8;
/** Refcounts are 2^4 bits (2 bytes) per cluster. */
const REFCOUNT_ORDER = 4;
const REFCOUNTS_PER_BLOCK = CLUSTER_BYTES / 2;
/** The highest bit of a table entry, which indicates that the cluster's refcount is exactly 1. */
const IS_ONLY_USER = 0x80000000;
const MAX_BACKING_FILE_BYTES = 1023;

/**
 * The file layout, in clusters and in this order: header, refcount table, refcount blocks, L1 table, L2 tables, data.
 */
interface Layout {
  readonly refcountBlocks: number;
  readonly l1Entries: number;
  readonly l1: number;
  /** For each L1 entry, the cluster number of its L2 table, or 0 if it has none. */
  readonly l2: Uint32Array;
  readonly data: number;
  readonly end: number;
}

const NO_CLUSTERS = new Uint32Array();
const REFCOUNT_TABLE = 1;
const FIRST_REFCOUNT_BLOCK = 2;

/** Encodes the metadata of a qcow2 file that can be written sequentially. */
export function encodeDisk(disk: OverlayDisk): EncodedDisk {
  const layout = layOut(disk);
  return { head: encodeHead(disk, layout), fileBytes: layout.end * CLUSTER_BYTES };
}

function* encodeHead(disk: OverlayDisk, layout: Layout): Generator<Uint8Array<ArrayBuffer>, void, undefined> {
  const head = new Uint8Array((layout.l2.find((table) => table !== 0) ?? layout.data) * CLUSTER_BYTES);
  const view = new DataView(head.buffer);
  writeHeader(head, disk, layout);
  for (let i = 0; i < layout.refcountBlocks; i += 1) writeEntry(view, REFCOUNT_TABLE, i, FIRST_REFCOUNT_BLOCK + i, 0);
  const refcounts = FIRST_REFCOUNT_BLOCK * CLUSTER_BYTES;
  Buffer.from(head.buffer, refcounts, 2 * layout.end).fill(Uint8Array.of(0, 1));
  for (const [i, table] of layout.l2.entries()) if (table !== 0) writeEntry(view, layout.l1, i, table, IS_ONLY_USER);
  yield head;

  const { data, zeroed = NO_CLUSTERS } = disk;
  let nextData = 0;
  let nextZeroed = 0;
  for (const [i, place] of layout.l2.entries()) {
    if (place === 0) continue;
    const table = new DataView(new ArrayBuffer(CLUSTER_BYTES));
    for (; tableOf(zeroed[nextZeroed]) === i; nextZeroed += 1)
      table.setUint32(entryOf(zeroed[nextZeroed]) * ENTRY_BYTES + 4, READS_AS_ZEROS);
    for (; tableOf(data[nextData]) === i; nextData += 1)
      writeEntry(table, 0, entryOf(data[nextData]), layout.data + nextData, IS_ONLY_USER);
    yield new Uint8Array(table.buffer);
  }
}

/**
 * The L2 table index of a guest cluster, and its entry index in that table. An undefined cluster, from reading past the
 * end of a list, maps to table -1.
 */
const tableOf = (guest = -1): number => Math.floor(guest / ENTRIES_PER_TABLE);
const entryOf = (guest = 0): number => guest % ENTRIES_PER_TABLE;

function layOut({ virtualBytes, data, zeroed = NO_CLUSTERS }: OverlayDisk): Layout {
  const l1Entries = Math.ceil(virtualBytes / CLUSTER_BYTES / ENTRIES_PER_TABLE);
  const l1Clusters = Math.ceil((l1Entries * ENTRY_BYTES) / CLUSTER_BYTES);
  const l2 = new Uint32Array(l1Entries);
  // Use an indexed loop, because an iterator would take seconds for a 1 TiB disk.
  for (const clusters of [data, zeroed]) for (let i = 0; i < clusters.length; i += 1) l2[tableOf(clusters[i])] = 1;
  const l2Tables = l2.reduce((sum, isUsed) => sum + isUsed, 0);
  // The refcount blocks also need refcounts for their own clusters.
  const counted = FIRST_REFCOUNT_BLOCK + l1Clusters + l2Tables + data.length;
  const refcountBlocks = Math.ceil(counted / (REFCOUNTS_PER_BLOCK - 1));
  const l1 = FIRST_REFCOUNT_BLOCK + refcountBlocks;
  let next = l1 + l1Clusters;
  for (const [i, isUsed] of l2.entries()) if (isUsed === 1) l2[i] = next++;
  return { refcountBlocks, l1Entries, l1, l2, data: next, end: next + data.length };
}

function writeHeader(head: Uint8Array, disk: OverlayDisk, layout: Layout): void {
  const header = Buffer.from(head.buffer, 0, CLUSTER_BYTES);
  header.writeUInt32BE(MAGIC, 0);
  header.writeUInt32BE(VERSION, 4);
  header.writeUInt32BE(CLUSTER_BITS, 20);
  header.writeBigUInt64BE(BigInt(disk.virtualBytes), 24);
  header.writeUInt32BE(layout.l1Entries, 36);
  header.writeBigUInt64BE(BigInt(layout.l1 * CLUSTER_BYTES), 40);
  header.writeBigUInt64BE(BigInt(REFCOUNT_TABLE * CLUSTER_BYTES), 48);
  header.writeUInt32BE(1, 56); // refcount table size in clusters
  header.writeUInt32BE(REFCOUNT_ORDER, 96);
  header.writeUInt32BE(HEADER_BYTES, 100);
  if (disk.backingFile !== undefined) writeBackingFile(header, disk.backingFile);
}

function writeBackingFile(header: Buffer, path: string): void {
  const backingFile = Buffer.from(path);
  if (backingFile.length === 0 || backingFile.length > MAX_BACKING_FILE_BYTES)
    throw new TypeError(`the backing file path must be 1 to ${MAX_BACKING_FILE_BYTES} bytes long: ${path}`);
  header.writeUInt32BE(BACKING_FORMAT_EXTENSION, HEADER_BYTES);
  header.writeUInt32BE(BACKING_FORMAT.length, HEADER_BYTES + 4);
  header.write(BACKING_FORMAT, HEADER_BYTES + EXTENSION_HEAD_BYTES, 'latin1');
  // The format name is padded to 8 bytes, and an empty extension terminates the extension list.
  const pathOffset = HEADER_BYTES + 3 * EXTENSION_HEAD_BYTES;
  header.writeBigUInt64BE(BigInt(pathOffset), 8);
  header.writeUInt32BE(backingFile.length, 16);
  backingFile.copy(header, pathOffset);
}

/** Points entry `index` of the table at cluster `table` to `cluster`. `flags` applies to the entry's upper 32 bits. */
function writeEntry(view: DataView, table: number, index: number, cluster: number, flags: number): void {
  const at = table * CLUSTER_BYTES + index * ENTRY_BYTES;
  const offset = cluster * CLUSTER_BYTES;
  view.setUint32(at, (flags + Math.floor(offset / 2 ** 32)) >>> 0);
  view.setUint32(at + 4, offset % 2 ** 32);
}
