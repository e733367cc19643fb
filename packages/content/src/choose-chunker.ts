import { cdc64k, fixed64k } from './chunker.ts';
import type { ChunkerSpec } from './chunker.ts';
import { limits } from './limits.ts';
import { isZero } from './chunk-bytes.ts';

const SECTOR_BYTES = 512;

/**
 * Magic numbers of partition tables and file systems, with their offsets. A two-byte match is weak evidence, but
 * choosing the wrong chunker costs little.
 */
const DISK_SIGNATURES: readonly { readonly what: string; readonly at: number; readonly bytes: Uint8Array }[] = [
  signature('MBR, FAT or NTFS', 510, '55aa'),
  signature('GPT, 512-byte sectors', 512, ascii('EFI PART')),
  signature('GPT, 4096-byte sectors', 4096, ascii('EFI PART')),
  signature('ext2, ext3, ext4', 0x438, '53ef'),
  signature('XFS', 0, ascii('XFSB')),
  signature('btrfs', 0x10040, ascii('_BHRfS_M')),
  signature('LVM in the first sector', 0, ascii('LABELONE')),
  signature('LVM', 512, ascii('LABELONE')),
  signature('LUKS', 0, `${ascii('LUKS')}babe`),
  signature('F2FS', 0x400, '1020f5f2'),
  signature('ISO 9660', 0x8001, ascii('CD001')),
  signature('swap', 4086, ascii('SWAPSPACE2')),
];

/**
 * Chooses the chunker for an image from its first bytes, ignoring the image's name and the format that the origin
 * declares. `head` should contain `limits.chunkerHeadBytes` bytes, or the entire image if it is smaller. Anything
 * beyond that is ignored. Never throws, because a wrong choice only reduces deduplication.
 */
export function chooseChunker(head: Uint8Array, imageBytes: number): ChunkerSpec {
  const seen = head.subarray(0, limits.chunkerHeadBytes);
  if (isQcow2(seen)) return hasLargeClusters(seen) || hasUncompressedClusters(seen, imageBytes) ? fixed64k : cdc64k;
  return isRawDisk(seen, imageBytes) ? fixed64k : cdc64k;
}

function isRawDisk(head: Uint8Array, imageBytes: number): boolean {
  if (imageBytes % SECTOR_BYTES !== 0 || head.length < SECTOR_BYTES) return false;
  return (
    isZero(head) ||
    DISK_SIGNATURES.some(({ at, bytes }) => Buffer.compare(head.subarray(at, at + bytes.length), bytes) === 0)
  );
}

function signature(what: string, at: number, hex: string): { what: string; at: number; bytes: Uint8Array } {
  return { what, at, bytes: Buffer.from(hex, 'hex') };
}

function ascii(text: string): string {
  return Buffer.from(text, 'latin1').toString('hex');
}

// The code below parses just enough of qcow2 (QEMU, docs/interop/qcow2.rst) to choose a chunker, so a wrong result only
// reduces deduplication. The header points to the L1 table, which points to the L2 tables. Each entry is a big-endian
// 64-bit word. An L2 entry with bit 62 set describes a compressed cluster, which can start at any byte offset, whereas
// a standard cluster is aligned to the cluster size.
const MAGIC = 0x514649fb;
const V2_HEADER_BYTES = 72;
const ENTRY_BYTES = 8;
const MIN_CLUSTER_BITS = Math.log2(limits.fixedChunkBytes);
/** QEMU's maximum cluster size is 2 MiB. */
const MAX_CLUSTER_BITS = 21;
/** QEMU writes the header, two refcount clusters and the L1 table before the first L2 table. */
const FIRST_L2_CLUSTER = 4;
const DIRTY = 1;
const CORRUPT = 2;
const EXTERNAL_DATA = 4;
const COMPRESSION_TYPE = 8;
const EXTENDED_L2 = 16;
const KNOWN_FEATURES = DIRTY | CORRUPT | EXTERNAL_DATA | COMPRESSION_TYPE | EXTENDED_L2;

/** The two halves of a 64-bit word. */
interface Entry {
  readonly high: number;
  readonly low: number;
}

interface Layout {
  readonly clusterBytes: number;
  readonly l1Offset: number;
  readonly l1Entries: number;
  /** Size of an L2 entry: normally 8 bytes, or 16 with extended L2 entries, which add a subcluster bitmap. */
  readonly l2EntryBytes: number;
}

export function isQcow2(head: Uint8Array): boolean {
  const view = dataViewOf(head);
  return view.byteLength >= 8 && view.getUint32(0) === MAGIC && (view.getUint32(4) === 2 || view.getUint32(4) === 3);
}

/**
 * Whether the clusters are so large that QEMU's first L2 table lies beyond `head`. Such files get fixed-size chunks,
 * because they are rarely compressed and can then share chunks with their raw image.
 */
function hasLargeClusters(head: Uint8Array): boolean {
  const clusterBits = head.length < V2_HEADER_BYTES ? 0 : dataViewOf(head).getUint32(20);
  return clusterBits <= MAX_CLUSTER_BITS && FIRST_L2_CLUSTER * 2 ** clusterBits >= limits.chunkerHeadBytes;
}

/**
 * Whether the L2 tables within `head` list at least one allocated cluster, and only standard (uncompressed) clusters.
 * Returns false for anything unexpected: a table outside `head`, a misaligned offset or a set reserved bit.
 */
export function hasUncompressedClusters(head: Uint8Array, imageBytes: number): boolean {
  const view = dataViewOf(head);
  const layout = readLayout(view);
  if (layout === undefined) return false;
  let standardClusters = 0;
  const tables = new Set<number>();
  const l1End = Math.min(view.byteLength, layout.l1Offset + layout.l1Entries * ENTRY_BYTES);
  for (let at = layout.l1Offset; at + ENTRY_BYTES <= l1End; at += ENTRY_BYTES) {
    const l1 = entryAt(view, at);
    if (isEmpty(l1)) continue;
    const l2Offset = clusterOffset(l1, layout, imageBytes);
    // Reject duplicate L2 tables. Otherwise, a malicious L1 table could make this function scan the same table 100,000
    // times.
    if (l2Offset === undefined || tables.has(l2Offset)) return false;
    tables.add(l2Offset);
    const found = countStandard(view, layout, l2Offset, imageBytes);
    if (found === undefined) return false;
    standardClusters += found;
  }
  return standardClusters > 0;
}

/**
 * Counts the standard clusters in the part of an L2 table that lies within `head`. Returns undefined if the table lists
 * any other kind of cluster.
 */
function countStandard(view: DataView, layout: Layout, l2Offset: number, imageBytes: number): number | undefined {
  const l2End = Math.min(view.byteLength, l2Offset + layout.clusterBytes);
  let found = 0;
  for (let at = l2Offset; at + ENTRY_BYTES <= l2End; at += layout.l2EntryBytes) {
    const entry = entryAt(view, at);
    const isReadAsZero = (entry.low & 0x1ff) === 1; // zero flag (bit 0); the cluster may still be allocated
    const standard = isReadAsZero ? { high: entry.high, low: (entry.low & ~1) >>> 0 } : entry;
    if (isEmpty(standard)) continue;
    if (clusterOffset(standard, layout, imageBytes) === undefined) return undefined;
    found += 1;
  }
  return found;
}

function readLayout(view: DataView): Layout | undefined {
  if (view.byteLength < V2_HEADER_BYTES) return undefined;
  const clusterBits = view.getUint32(20);
  if (clusterBits < MIN_CLUSTER_BITS || clusterBits > MAX_CLUSTER_BITS) return undefined;
  const features = readFeatures(view);
  if (features === undefined) return undefined;
  const clusterBytes = 2 ** clusterBits;
  const l1Offset = view.getUint32(40) * 2 ** 32 + view.getUint32(44);
  if (l1Offset === 0 || l1Offset % clusterBytes !== 0 || l1Offset >= view.byteLength) return undefined;
  return {
    clusterBytes,
    l1Offset,
    l1Entries: view.getUint32(36),
    l2EntryBytes: features & EXTENDED_L2 ? 2 * ENTRY_BYTES : ENTRY_BYTES,
  };
}

/**
 * Returns the incompatible feature bits, which are 0 for version 2. Returns undefined if a feature is unknown or the
 * image uses an external data file.
 */
function readFeatures(view: DataView): number | undefined {
  if (view.getUint32(4) === 2) return 0;
  if (view.byteLength < V2_HEADER_BYTES + 8) return undefined;
  const high = view.getUint32(72);
  const low = view.getUint32(76);
  const isUnderstood = high === 0 && (low & ~KNOWN_FEATURES) === 0 && (low & EXTERNAL_DATA) === 0;
  return isUnderstood ? low : undefined;
}

function entryAt(view: DataView, at: number): Entry {
  return { high: view.getUint32(at), low: view.getUint32(at + 4) };
}

function isEmpty({ high, low }: Entry): boolean {
  return high === 0 && low === 0;
}

/**
 * Returns the cluster offset (bits 9 to 55) of a standard L1 or L2 entry, or undefined if the entry is invalid. Bit 63
 * means that the refcount is 1, and all other bits must be 0.
 */
function clusterOffset({ high, low }: Entry, { clusterBytes }: Layout, imageBytes: number): number | undefined {
  if ((high & 0x7f000000) !== 0 || (low & 0x1ff) !== 0) return undefined;
  // The 56-bit offset fits exactly in a double, because its lowest 9 bits are 0.
  const offset = (high & 0x00ffffff) * 2 ** 32 + low;
  return offset > 0 && offset % clusterBytes === 0 && offset < imageBytes ? offset : undefined;
}

function dataViewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
