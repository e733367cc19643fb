/** Tells disk images from other files. Raw images have no magic number, so what is on the disk identifies them. */
// oxlint-disable no-control-regex -- the patterns match binary data
import { constants, createGunzip, createZstdDecompress } from 'node:zlib';

/** Covers every signature, and the first block of a zstd file, which decompresses only as a whole. */
export const HEAD_BYTES: number = 132 * 1024;
/** Smaller than any file system, but larger than keys and key stores, which look as random as a disk can. */
const MIN_UNMARKED_BYTES = 64 * 1024;
const SECTOR_BYTES = 512;

/** Bytes at an offset, as Latin-1 text. */
type Signature = readonly [offset: number, bytes: string];

const IMAGES: readonly Signature[] = [
  [0, 'QFI\xfb'], // qcow2
  [0, 'QED\0'],
  [0, 'KDMV'], // VMDK
  [0, 'COWD'], // VMDK of ESX
  [0, 'conectix'], // dynamic VHD
  [0, 'vhdxfile'],
  [64, '\x7f\x10\xda\xbe'], // VDI
  [0, 'WithoutFreeSpace'], // ploop
  [0, 'WithouFreSpacExt'],
  [32_769, 'CD001'], // ISO 9660
  [32_769, 'BEA01'], // UDF
  [512, 'EFI PART'],
  [4096, 'EFI PART'],
  [0, 'XFSB'],
  [65_600, '_BHRfS_M'],
  [0, 'hsqs'], // SquashFS
  [1024, '\xe2\xe1\xf5\xe0'], // EROFS
  [1024, '\x10\x20\xf5\xf2'], // F2FS
  [0, 'LUKS\xba\xbe'],
  [512, 'LABELONE'], // LVM
  [514, 'HdrS'], // Linux for x86
  [56, 'ARMd'], // Linux for arm64
  [56, 'RSC\x05'], // Linux for RISC-V
  [36, '\x18\x28\x6f\x01'], // Linux for 32-bit Arm
  [4, 'zimg'], // Linux as a compressed EFI program
  [0, '\x27\x05\x19\x56'], // U-Boot
];
/** Two bytes can match by chance, so these count only in a file that consists of whole sectors. */
const SHORT_IMAGES: readonly Signature[] = [
  [510, '\x55\xaa'], // MBR, FAT and NTFS
  [1080, '\x53\xef'], // ext2 to ext4
];

/** Formats that might otherwise pass as a raw image without a signature. They are matched against the first sector. */
const OTHERS: readonly (readonly [what: string, pattern: RegExp])[] = [
  ['an archive', /^(.{257}ustar|PK\x03\x04|7z\xbc\xaf|Rar!\x1a|!<arch>|\xed\xab\xee\xdb|07070[127])/s],
  ['a database', /^(SQLite format 3|PGDMP|REDIS\d{4}|.{16}\xed\xda\x0c\xed)/s],
  ['a key store', /^(\x03\xd9\xa2\x9a|\xfe\xed\xfe\xed|\xce\xce\xce\xce|\x30\x82..\x02\x01)/s],
  ['encrypted', /^(Salted__|age-encryption|\x8c\x0d\x04|\x84\x5e\x03|\x85[\x01\x02][\x0c\x8c]\x03)/],
  ['a document', /^(%PDF-|\xd0\xcf\x11\xe0|\x89PNG|\xff\xd8\xff[\xe0\xe1])/],
  ['a program or core dump', /^\x7fELF/],
  // Text can be in UTF-16, or be followed by padding.
  ['text', /^([^\0-\x08\x0e-\x1a]+\0*|(\xff\xfe|\xfe\xff)?\0?([^\0-\x08\x0e-\x1a]\0?){16,}\0*)$/],
];
const GZIP = '\x1f\x8b\x08';
const ZSTD = '\x28\xb5\x2f\xfd';
/** xz, bzip2 and LZ4, which Node.js cannot decompress, and the skippable frame with which `pzstd` starts. */
const OPAQUE = /^(\xfd7zXZ|BZh\d1AY|\x04\x22\x4d\x18|\x02\x21\x4c\x18|\x50\x2a\x4d\x18)/;

/** A fixed VHD and the extent of a flat VMDK are raw images too. */
const RAW_NAME = /([.](raw|img|vhd)|-flat[.]vmdk)$/i;
const COMPRESSED_NAME = /[.](raw|img|qcow2|vmdk|vdi|vhdx?|iso)[.](xz|bz2|lz4|gz|zst)$/i;
const RAMDISK_NAME = /(^|[._-])(initrd|initramfs|ramdisk)($|[._-])/i;
/** An extension other than a ramdisk's own before that of the compression, as in `ramdisk-notes.txt.xz`. */
const OTHER_NAME = /[.](?!(img|cpio|initrd|initramfs|ramdisk)[.])[a-z]+[.](xz|bz2|lz4)$/i;
const KERNEL_NAME = /(^|[._-])(vmlinu[xz]|kernel)($|[._-])/i;

export interface FileStart {
  readonly name: string;
  readonly fileBytes: number;
  /** The first `HEAD_BYTES` of the file, or all of a shorter one. */
  readonly head: Buffer;
}

/** Returns why the file is not a disk image, kernel or ramdisk, or undefined if it is one. */
export async function findWhyNotImage({ name, fileBytes, head }: FileStart): Promise<string | undefined> {
  const start = head.toString('latin1', 0, SECTOR_BYTES);
  if (fileBytes === 0) return 'it is empty';
  if (start.startsWith(GZIP) || start.startsWith(ZSTD)) {
    const inner = await decompress(head);
    const isRamdisk = RAMDISK_NAME.test(name) && inner.toString('latin1', 0, 5) === '07070';
    const isImage = !findOther(inner) && hasSignature(inner, [...IMAGES, ...SHORT_IMAGES]);
    // As with an uncompressed file, the name decides if the contents are in no known format or cannot be read here.
    const isNamed =
      COMPRESSED_NAME.test(name) && (inner.length === 0 || (!findOther(inner) && inner.length >= MIN_UNMARKED_BYTES));
    return isRamdisk || isImage || isNamed ? undefined : 'it is compressed, and does not contain one';
  }
  if (OPAQUE.test(start)) {
    const isRamdisk = RAMDISK_NAME.test(name) && !OTHER_NAME.test(name);
    return COMPRESSED_NAME.test(name) || isRamdisk ? undefined : 'it is compressed';
  }
  // These formats have many other uses, so the name must match too.
  if (start.startsWith('07070') && RAMDISK_NAME.test(name)) return undefined;
  if (/^\x7fELF.{12}(\x02\0|\0\x02|\x03\0|\0\x03)/s.test(start) && KERNEL_NAME.test(name)) return undefined;
  if (/^[^\0]+[.]ovf\0/.test(start) && /[.]ova$/i.test(name)) return undefined;

  if (start.startsWith('# Disk DescriptorFile') && /[.]vmdk$/i.test(name)) return undefined;

  const other = findOther(head);
  // An image's first sector can look like text, as the banner of a VDI does, but text has no NUL after that.
  const mayBeImage = other === undefined || (other === 'text' && head.includes(0));
  const signatures = fileBytes % SECTOR_BYTES === 0 ? [...IMAGES, ...SHORT_IMAGES] : IMAGES;
  if (mayBeImage && hasSignature(head, signatures)) return undefined;
  if (other !== undefined) return `it is ${other}`;
  if (fileBytes < MIN_UNMARKED_BYTES) return 'it is too small';
  if (RAW_NAME.test(name)) return undefined;
  return 'it has no known format, partition table or file system, and its name does not end in .raw or .img';
}

function findOther(head: Buffer): string | undefined {
  const start = head.toString('latin1', 0, SECTOR_BYTES);
  return OTHERS.find(([, pattern]) => pattern.test(start))?.[0];
}

function hasSignature(head: Buffer, signatures: readonly Signature[]): boolean {
  return signatures.some(([offset, bytes]) => head.toString('latin1', offset, offset + bytes.length) === bytes);
}

/** Returns the start of the contents, which is shorter than `HEAD_BYTES` if `head` does not hold that much. */
async function decompress(head: Buffer): Promise<Buffer> {
  const isGzip = head.toString('latin1', 0, GZIP.length) === GZIP;
  const stream = isGzip
    ? createGunzip({ finishFlush: constants.Z_SYNC_FLUSH })
    : createZstdDecompress({ finishFlush: constants.ZSTD_e_flush });
  let contents = Buffer.alloc(0);
  try {
    for await (const part of stream.end(head)) {
      contents = Buffer.concat([contents, part as Buffer]);
      if (contents.length >= HEAD_BYTES) break;
    }
  } catch {
    // Corrupt data is judged by what precedes it.
  }
  return contents;
}
