/** Parses the header of a qcow2 file, which may be malicious. All functions here throw Qcow2Error QCOW2_UNSUPPORTED. */
import { ENTRY_BYTES, MAGIC, unsupported } from './format.ts';

export interface Header {
  readonly version: number;
  readonly clusterBytes: number;
  /** Virtual size of the guest disk. */
  readonly virtualBytes: number;
  readonly l1Offset: number;
  readonly l1Entries: number;
}

/** Byte offsets of the header fields. A version 2 header ends before `incompatibleFeatures`. */
const AT = {
  version: 4,
  backingFile: 8,
  clusterBits: 20,
  virtualBytes: 24,
  encryption: 32,
  l1Entries: 36,
  l1Offset: 40,
  refcountOffset: 48,
  refcountClusters: 56,
  snapshots: 60,
  snapshotsOffset: 64,
  incompatibleFeatures: 72,
  autoclearFeatures: 88,
  refcountOrder: 96,
  headerBytes: 100,
  compressionType: 104,
} as const;

const SECTOR_BYTES = 512;

/**
 * Incompatible feature bits that do not affect where data is stored: the dirty bit (lazy refcounts) and the compression
 * type.
 */
const HARMLESS_FEATURES = 0b1001;
const FEATURES: readonly (readonly [bit: number, name: string])[] = [
  [0b10, 'it is marked as corrupt'],
  [0b100, 'it uses an external data file'],
  [0b10000, 'it uses subclusters'],
];

/** Accepts only self-contained, unencrypted images. */
export function parseHeader(view: DataView): Header {
  const version = view.getUint32(AT.version);
  if (view.getUint32(0) !== MAGIC) throw unsupported('it is not a qcow2 image');
  if (version !== 2 && version !== 3) throw unsupported(`it has unsupported version ${version}`);
  if (view.getBigUint64(AT.backingFile) !== 0n) throw unsupported('it has a backing file');
  if (view.getUint32(AT.encryption) !== 0) throw unsupported('it is encrypted');
  const features = version === 2 ? 0n : view.getBigUint64(AT.incompatibleFeatures);
  for (const [bit, reason] of FEATURES) if ((features & BigInt(bit)) !== 0n) throw unsupported(reason);
  if ((features & ~BigInt(HARMLESS_FEATURES)) !== 0n) throw unsupported('it uses unknown incompatible features');
  return {
    version,
    clusterBytes: 2 ** view.getUint32(AT.clusterBits),
    virtualBytes: Number(view.getBigUint64(AT.virtualBytes)),
    l1Offset: Number(view.getBigUint64(AT.l1Offset)),
    l1Entries: view.getUint32(AT.l1Entries),
  };
}

export function checkDiskSize({ virtualBytes, clusterBytes, l1Entries }: Header): void {
  if (virtualBytes === 0 || virtualBytes % SECTOR_BYTES !== 0)
    throw unsupported('its virtual size is not a positive multiple of the sector size');
  const entriesPerTable = clusterBytes / ENTRY_BYTES;
  if (l1Entries * entriesPerTable * clusterBytes < virtualBytes) throw unsupported('its L1 table is too short');
}

/** Limits that QEMU enforces. */
const MAX_L1_BYTES = 32 * 2 ** 20;
const MAX_REFCOUNT_TABLE_BYTES = 8 * 2 ** 20;
const MAX_REFCOUNT_ORDER = 6;

const VERSION_2_BYTES = 72;
/** Sizes of the version 3 header without and with the compression type field. */
const SHORT_HEADER_BYTES = 104;
const LONG_HEADER_BYTES = 112;
const COMPRESSION_FEATURE = 0b1000n;
const ZLIB = 0;
const ZSTD = 1;
/** A header extension starts with its type and length, and is padded to a multiple of this size. */
const EXTENSION_HEAD_BYTES = 8;
const FEATURE_NAMES = 0x6803f857;

/**
 * Accepts only headers that QEMU is certain to open. Also checks fields that do not affect where data is stored, so
 * that Quarry never produces a disk from an image that QEMU would reject. `view` must cover at least the first 64 KiB
 * of the file.
 */
export function checkQemuOpens(view: DataView, header: Header, fileBytes: number): void {
  const { clusterBytes } = header;
  const checkTable = (offset: number, bytes: number, maxBytes: number): void => {
    if (offset === 0 || offset % clusterBytes !== 0 || bytes === 0 || bytes > maxBytes || offset + bytes > fileBytes)
      throw unsupported('its header specifies a table with an invalid offset or size');
  };
  checkTable(header.l1Offset, header.l1Entries * ENTRY_BYTES, MAX_L1_BYTES);
  const refcountBytes = view.getUint32(AT.refcountClusters) * clusterBytes;
  checkTable(Number(view.getBigUint64(AT.refcountOffset)), refcountBytes, MAX_REFCOUNT_TABLE_BYTES);
  if (view.getUint32(AT.snapshots) !== 0 || view.getBigUint64(AT.snapshotsOffset) !== 0n)
    throw unsupported('it has internal snapshots');
  if (header.version === 3) checkVersion3(view);
  let at = header.version === 3 ? view.getUint32(AT.headerBytes) : VERSION_2_BYTES;
  if (view.getUint32(at) === FEATURE_NAMES)
    at += EXTENSION_HEAD_BYTES * (1 + Math.ceil(view.getUint32(at + 4) / EXTENSION_HEAD_BYTES));
  if (at + EXTENSION_HEAD_BYTES > view.byteLength || view.getBigUint64(at) !== 0n)
    throw unsupported('it has unsupported header extensions');
}

function checkVersion3(view: DataView): void {
  const headerBytes = view.getUint32(AT.headerBytes);
  const compression = headerBytes === LONG_HEADER_BYTES ? view.getUint8(AT.compressionType) : ZLIB;
  const statesCompression = (view.getBigUint64(AT.incompatibleFeatures) & COMPRESSION_FEATURE) !== 0n;
  const isUsual =
    (headerBytes === SHORT_HEADER_BYTES || headerBytes === LONG_HEADER_BYTES) &&
    compression === (statesCompression ? ZSTD : ZLIB) &&
    view.getBigUint64(AT.autoclearFeatures) === 0n &&
    view.getUint32(AT.refcountOrder) <= MAX_REFCOUNT_ORDER;
  if (!isUsual) throw unsupported('its header contains unsupported values');
}
