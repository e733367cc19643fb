/** The disk images that the demo runs on: either generated ones, or the user's own files, which it only reads. */
import { statSync } from 'node:fs';
import type { Stats } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { basename, join, resolve } from 'node:path';
import { findFormats, measureQcow2, SIGNATURE_BYTES } from '@quarry/content';
import { findCommand, makeImages, runToEnd } from '@quarry/rig';
import { errorCode, messageOf } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { commands } from '@quarry/scenario';
import { LoadTestError } from '../load-test-error.ts';
import type { DemoDisplay } from './demo-report.ts';

export interface ImageSize {
  /** Size of the file, including any holes. */
  readonly sizeBytes: number;
  /** Upper bound on the disk's nonzero data, uncompressed. */
  readonly dataBytes: number;
}

export interface DemoImage extends ImageSize {
  /** Unique among the images of one run. */
  readonly name: string;
  readonly path: string;
  readonly format: 'qcow2' | 'raw';
  readonly isCompressed: boolean;
}

export interface ImageSet<Image = DemoImage> {
  readonly base: Image;
  /** At least one. */
  readonly snapshots: readonly Image[];
}

export interface ImageSource {
  readonly isGenerated: boolean;
  /** Known before any file is written, so that the demo can check for free space first. */
  readonly sizes: ImageSet<ImageSize>;
  /** Writes any files that it needs to `directory`, which must exist. The resulting base image is not compressed. */
  prepare(directory: string, display: DemoDisplay, options: Abortable): Promise<ImageSet>;
  /** @throws LoadTestError STORM_FILE if another program has modified one of the images */
  checkUnchanged(): Promise<void>;
}

/** Returns a base image with `baseBytes` of data, and `count` snapshots that each differ from it by 5%. */
export function generatedImages(baseBytes: number, count: number): ImageSource {
  const size = { sizeBytes: baseBytes, dataBytes: baseBytes };
  return {
    isGenerated: true,
    sizes: { base: size, snapshots: Array.from({ length: count }, () => size) },
    async prepare(dir, _display, { signal }) {
      const files = await makeImages({ dir, seed: 1, baseBytes, snapshots: count, signal });
      const [base, ...snapshots] = files.map(
        (file): DemoImage => ({ ...file, dataBytes: file.sizeBytes, format: 'qcow2', isCompressed: false }),
      );
      return { base: base as DemoImage, snapshots };
    },
    checkUnchanged: async () => {},
  };
}

/**
 * Inspects a base image and its snapshots, in that order. A file that is listed again is skipped, because a wildcard
 * for the snapshots often matches the base image too.
 * @throws LoadTestError STORM_FILE, STORM_BAD_ARGUMENT, or STORM_IMPOSSIBLE_HERE if qemu-img is needed but missing
 */
export async function ownImages(paths: readonly string[]): Promise<ImageSource> {
  const files: { readonly path: string; readonly stats: Stats }[] = [];
  for (const path of paths) {
    const stats = await stat(path).catch(cannotRead(path));
    if (!files.some((file) => file.stats.dev === stats.dev && file.stats.ino === stats.ino))
      files.push({ path, stats });
  }
  const hasUniqueNames = new Set(files.map(({ path }) => basename(path))).size === files.length;
  const images: DemoImage[] = [];
  for (const { path, stats } of files)
    images.push({ name: hasUniqueNames ? basename(path) : path, ...(await inspectFile(path, stats)) });
  const [base, ...snapshots] = images;
  if (!base || snapshots.length === 0)
    throw new LoadTestError(
      'STORM_BAD_ARGUMENT',
      `Specify a base image and at least one snapshot of it: ${commands.demo} BASE SNAPSHOT...`,
    );
  const qemuImg = base.isCompressed ? requireQemuImg(base) : undefined;
  return {
    isGenerated: false,
    sizes: { base, snapshots },
    async prepare(directory, display, options) {
      if (qemuImg === undefined) return { base, snapshots };
      return { base: await decompress(qemuImg, base, join(directory, 'base.qcow2'), display, options), snapshots };
    },
    async checkUnchanged() {
      for (const { path, stats } of files) {
        const { mtimeMs, size } = await stat(path).catch(cannotRead(path));
        if (mtimeMs !== stats.mtimeMs || size !== stats.size)
          throw unusable(path, 'it was modified during the demo. Stop the VM that uses it, or use a copy');
      }
    },
  };
}

function requireQemuImg({ name }: DemoImage): string {
  const program = findCommand('qemu-img');
  if (program !== undefined) return program;
  throw new LoadTestError(
    'STORM_IMPOSSIBLE_HERE',
    `The base image ${name} is compressed, so the demo needs qemu-img. Install qemu-utils (qemu-img on RHEL), or use an uncompressed image.`,
  );
}

/**
 * Snapshots share chunks with the contents of a compressed base image, not with its file. A compute host has those
 * contents in Nova's base file. The demo runs no Nova, so its hosts cache an uncompressed image instead.
 */
async function decompress(
  qemuImg: string,
  image: DemoImage,
  path: string,
  display: DemoDisplay,
  { signal }: Abortable,
): Promise<DemoImage> {
  display.note('Decompressing the base image, as Nova does on each compute host …');
  const converting = runToEnd([qemuImg, 'convert', '-f', 'qcow2', '-O', 'qcow2', image.path, path], { signal });
  await display.track('Decompressing', converting, () => ({
    doneBytes: statSync(path, { throwIfNoEntry: false })?.size ?? 0,
    totalBytes: image.dataBytes,
  }));
  return { ...image, path, sizeBytes: (await stat(path)).size, isCompressed: false };
}

const SECTOR_BYTES = 512;

async function inspectFile(path: string, stats: Stats): Promise<Omit<DemoImage, 'name'>> {
  if (stats.isDirectory()) throw unusable(path, 'it is a directory. List the image files, with the base image first');
  if (!stats.isFile()) throw unusable(path, `it is not a regular file. ${convertAdvice(path)}`);
  if (stats.size < SECTOR_BYTES) throw unusable(path, 'it is too small to be a disk image');
  if (/[.](bz2|gz|ova|tar|tgz|xz|zip|zst)$/.test(path)) throw unusable(path, 'it is an archive. Extract it first');
  await using file = await open(path).catch(cannotRead(path));
  const head = await readAt(file, 0, SIGNATURE_BYTES);
  const [format = 'raw'] = findFormats(head);
  const common = { path: resolve(path), sizeBytes: stats.size };
  if (format === 'qcow2') return { ...common, format, ...(await inspectQcow2(path, file, head, stats.size)) };
  if (format !== 'raw') throw unusable(path, `its format is ${format}, not raw or qcow2. ${convertAdvice(path)}`);
  return { ...common, format, dataBytes: Math.min(stats.size, stats.blocks * SECTOR_BYTES), isCompressed: false };
}

/** The incompatible feature bits for an external data file and for extended L2 entries. */
const UNSUPPORTED_FEATURES = 0b10100n;

/** Counts the allocated clusters of a self-contained image. See QEMU's docs/interop/qcow2.rst for the layout. */
async function inspectQcow2(
  path: string,
  file: FileHandle,
  head: Buffer,
  fileBytes: number,
): Promise<Pick<DemoImage, 'dataBytes' | 'isCompressed'>> {
  if (head.readBigUInt64BE(8) !== 0n)
    throw unusable(path, `it has a backing file, whereas Nova uploads standalone snapshots. ${convertAdvice(path)}`);
  if (head.readUInt32BE(32) !== 0) throw unusable(path, 'it is encrypted, so it shares no data with other images');
  if (head.readUInt32BE(4) >= 3 && head.readBigUInt64BE(72) & UNSUPPORTED_FEATURES)
    throw unusable(path, `it uses an external data file or subclusters. ${convertAdvice(path)}`);
  const usage = await measureQcow2((position, length) => readAt(file, position, length), fileBytes);
  if (!usage) throw unusable(path, 'it is truncated or corrupt. Run "qemu-img check" on it');
  return usage;
}

/** Reads `length` bytes, padded with zeros beyond the end of the file. */
async function readAt(file: FileHandle, position: number, length: number): Promise<Buffer> {
  return (await file.read(Buffer.alloc(length), 0, length, position)).buffer;
}

function convertAdvice(path: string): string {
  return `Convert it with "qemu-img convert -O qcow2 ${path} NEW.qcow2"`;
}

function unusable(path: string, reason: string): LoadTestError {
  return new LoadTestError('STORM_FILE', `Cannot use ${path}: ${reason}.`, { details: { path } });
}

function cannotRead(path: string): (cause: unknown) => never {
  return (cause) => {
    const code = errorCode(cause);
    if (code === 'ENOENT') throw unusable(path, `${resolve(path)} does not exist`);
    throw unusable(path, code === 'EACCES' ? 'this user does not have read permission' : messageOf(cause));
  };
}
