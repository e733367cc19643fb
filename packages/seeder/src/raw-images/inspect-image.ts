/**
 * Inspects the header of an image to decide whether it is safe to convert to raw. qemu-img must be able to read the
 * image without opening any other file, and the image must pass the format inspection of every Nova release:
 * `nova/image/format_inspector.py` in Zed, and the oslo.utils inspector in later ones. All functions here are pure.
 */
import { findFormats, hasPartitionTable } from '@quarry/content';
import { SeederError } from '../seeder-error.ts';

/** Number of leading bytes needed for the inspection. VHDX metadata starts at an offset of 2 or 3 MiB. */
export const INSPECTED_BYTES: number = 4 * 2 ** 20;

const SECTOR_BYTES = 512;

/** Returns a description of the problem, or undefined if the check passes. */
type Check = (head: Buffer) => string | undefined;

/**
 * The formats that are converted to raw, with their checks. qemu-img itself rejects a VDI or VHDX file that has a
 * parent. Nova rejects `vhd`, and handles `iso`, `aki`, `ari` and `ami` differently.
 */
const CHECKS: Readonly<Record<string, readonly Check[]>> = {
  raw: [],
  vdi: [],
  qcow2: [checkQcow2, checkQcow2Features],
  vmdk: [checkVmdk, checkVmdkVariant],
  vhdx: [checkVhdx],
};

export function isConvertible(format: string): boolean {
  return Object.hasOwn(CHECKS, format);
}

/**
 * `reason` is sent to hosts, so it must not include any image content. `output` from qemu-img can, and is only logged.
 */
export function refusal(reason: string, output?: string): SeederError {
  const message = output === undefined ? reason : `${reason}: ${output}`;
  return new SeederError('SEEDER_IMAGE_REFUSED', message, { details: { reason } });
}

/**
 * Detects the format of an image and verifies that the image references no other file. `declared` is the format
 * reported by the origin, if any.
 * @throws SeederError SEEDER_IMAGE_REFUSED
 */
export function inspectImage(head: Buffer, declared: string | undefined): string {
  const [format = 'raw', other] = findFormats(head);
  if (other) throw refusal(`the image contains both ${format} and ${other} format signatures`);
  if (declared !== undefined && declared !== format)
    throw refusal(`the image format is declared as ${JSON.stringify(declared)}, but its content is ${format}`);
  const checks = CHECKS[format];
  if (!checks) throw refusal(`the image format ${format} is not supported`);
  if (format !== 'raw' && hasPartitionTable(head))
    throw refusal(`the image has a partition table in its ${format} header`);
  if (head.length < SECTOR_BYTES) throw refusal('the image is smaller than one sector');
  for (const check of checks) {
    const problem = check(head);
    if (problem !== undefined) throw refusal(problem);
  }
  return format;
}

/**
 * Rejects a converted disk that Nova or qemu-img would not detect as raw. The guest's partition table is not checked
 * here, because only the Nova on each host can decide whether it is acceptable.
 * @throws SeederError SEEDER_IMAGE_REFUSED
 */
export function inspectConverted(head: Buffer): void {
  const [format] = findFormats(head);
  if (format) throw refusal(`the converted disk looks like an image in ${format} format`);
}

/** The qcow2 incompatible-feature bits "dirty", "corrupt" and "compression type". */
const KNOWN_FEATURES = 0b1011n;
const DATA_FILE = 0b100n;

/** For the header layout, see docs/interop/qcow2.rst in QEMU. */
function checkQcow2(head: Buffer): string | undefined {
  const version = head.readUInt32BE(4);
  if (version !== 2 && version !== 3) return `the image uses unsupported qcow2 version ${version}`;
  if (head.readBigUInt64BE(8) !== 0n) return 'the image has a backing file';
  if (head.readUInt32BE(32) !== 0) return 'the image is encrypted';
  return version === 3 && head.readBigUInt64BE(72) & DATA_FILE ? 'the image has an external data file' : undefined;
}

/** Nova Zed checks the feature bits even in qcow2 version 2, which does not define them. */
function checkQcow2Features(head: Buffer): string | undefined {
  return head.readBigUInt64BE(72) & ~KNOWN_FEATURES
    ? 'the image uses qcow2 features that Nova does not recognize'
    : undefined;
}

/**
 * qemu-img searches this many leading bytes for a parent reference, regardless of the descriptor size in the header.
 */
const VMDK_SEARCHED_BYTES = 21 * SECTOR_BYTES;
const VMDK_MAX_DESCRIPTOR_BYTES = 2 ** 20 - 1;
export const OTHER_VMDK_TYPE = 'the VMDK type is neither monolithicSparse nor streamOptimized';
const VMDK_EXTENT = /^(rw|rdonly|noaccess) /;

/**
 * Accepts only a single sparse extent with an embedded descriptor. If the capacity field is 0, qemu-img opens the files
 * listed in the descriptor.
 */
function checkVmdk(head: Buffer): string | undefined {
  const isEmbedded = head.readBigUInt64LE(12) !== 0n && head.readBigUInt64LE(28) === 1n;
  if (head.toString('latin1', 0, 4) !== 'KDMV' || !isEmbedded)
    return 'the image is a VMDK descriptor that references other files';
  const end = vmdkDescriptorEnd(head);
  if (head.subarray(0, Math.max(end, VMDK_SEARCHED_BYTES)).includes('parentFileNameHint'))
    return 'the image has a parent file';
  const type = /createtype="([^"]*)/.exec(head.toString('latin1', SECTOR_BYTES, end).toLowerCase())?.[1];
  return type === 'monolithicsparse' || type === 'streamoptimized' ? undefined : OTHER_VMDK_TYPE;
}

function vmdkDescriptorEnd(head: Buffer): number {
  return SECTOR_BYTES + Math.min(Number(head.readBigUInt64LE(36)) * SECTOR_BYTES, VMDK_MAX_DESCRIPTOR_BYTES);
}

/**
 * Applies Nova's stricter VMDK rules. qemu-img ignores the file name in an embedded descriptor, so it can contain any
 * characters, but Nova validates it.
 */
function checkVmdkVariant(head: Buffer): string | undefined {
  const end = vmdkDescriptorEnd(head);
  const [text = '', ...rest] = head.toString('latin1', SECTOR_BYTES, end).toLowerCase().split('\0');
  const lines = text.split('\n').map((line) => line.trim());
  const extents = lines.filter((line) => !/^($|#|ddb|[^ =]*=)/.test(line));
  const isValid =
    end <= head.length &&
    rest.join('') === '' &&
    /^[ -~\t\r\n]*$/.test(text) &&
    extents.length > 0 &&
    extents.every((line) => VMDK_EXTENT.test(line) && !line.includes('/'));
  if (!isValid) return 'the VMDK descriptor is invalid';
  // VMware exports store their tables at the end of the file.
  const isUsual = [1, 2, 3].includes(head.readUInt32LE(4)) && head.readBigInt64LE(56) !== -1n;
  return isUsual ? undefined : 'the image is a VMDK variant that some Nova releases reject';
}

const VHDX_REGIONS_AT = 192 * 1024;
const VHDX_TABLE_BYTES = 64 * 1024;
/** GUIDs in on-disk byte order ([MS-VHDX] 2.2.3.2 and 2.6.2). */
const VHDX_METADATA = Buffer.from('06a27c8b90479a4bb8fe575f050f886e', 'hex');
const VHDX_DISK_SIZE = Buffer.from('2442a52f1bcd7648b2115dbed83bf4b8', 'hex');

/**
 * Nova inspects the file in a single sequential read, so each VHDX table must come after the table that points to it.
 */
function checkVhdx(head: Buffer): string | undefined {
  const follow = (tableAt: number, firstEntry: number, guid: Buffer): number => {
    const table = head.subarray(tableAt, tableAt + VHDX_TABLE_BYTES);
    for (let at = firstEntry; table.length === VHDX_TABLE_BYTES && at + 32 <= table.length; at += 32)
      if (guid.equals(table.subarray(at, at + 16))) return table.readUInt32LE(at + 16);
    return 0;
  };
  const metadataAt = follow(VHDX_REGIONS_AT, 16, VHDX_METADATA);
  const sizeAt = metadataAt < 2 ** 20 ? 0 : follow(metadataAt, 32, VHDX_DISK_SIZE);
  const isUsual = sizeAt >= VHDX_TABLE_BYTES && metadataAt + sizeAt + 8 <= head.length;
  return isUsual ? undefined : 'the VHDX metadata is not at the expected location';
}
