// Reads, writes and compares files in Nova's `instances_path`. Disk contents are interpreted only by QEMU's tools.
import { createHash } from 'node:crypto';
import { lstat, open, readdir, readFile, rm, writeFile, copyFile, mkdir } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { runToEnd } from '@quarry/rig';
import { errorCode, messageOf } from '@quarry/runtime';
import { bytesOf, bytesOfExtent, MIB } from './model.ts';
import type { Content, Extent, Format, Image } from './model.ts';

export function pathInBase(instancesPath: string, image: string): string {
  return join(instancesPath, '_base', createHash('sha1').update(image).digest('hex'));
}

/** Reads the backing file name from a qcow2 header. Returns '' if the file has no backing file. */
export async function readBackingFile(path: string): Promise<string> {
  await using file = await open(path);
  const { buffer } = await file.read(Buffer.alloc(65_536), { position: 0 });
  const offset = Number(buffer.readBigUInt64BE(8));
  return offset === 0 ? '' : buffer.toString('utf8', offset, offset + buffer.readUInt32BE(16));
}

/** The mount namespace in which Nova and QEMU can access lazy files. */
export interface Mounts {
  /** Command prefix that runs a command inside the namespace. */
  readonly prefix: readonly string[];
  /** Translates a path inside the namespace to a path that this process can access. */
  path(inside: string): string;
}

interface Workspace {
  readonly mounts: Mounts;
  /** Path for temporary files. */
  readonly scratch: string;
}

/** Returns whether `path` is a symlink or a regular file, or undefined if it is missing. Does not follow symlinks. */
export async function kindOf(path: string): Promise<'link' | 'file' | undefined> {
  const found = await lstat(path).catch(ignoreMissing);
  return found && (found.isSymbolicLink() ? 'link' : 'file');
}

function ignoreMissing(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT') throw error;
}

/** Returns whether a comparison can be skipped because the files are unchanged since they last matched `content`. */
export type IsChecked = (paths: readonly string[], content: Content) => Promise<boolean>;

/** Creates a cache of completed comparisons. Comparisons that read through a symlink are never skipped. */
export function rememberChecks(): IsChecked {
  const checked = new Map<string, Content>();
  return async (paths, content) => {
    const files = await Promise.all(paths.map((path) => lstat(path, { bigint: true }).catch(ignoreMissing)));
    const state = files.map((file, index) => `${paths[index]} ${file?.ino} ${file?.size} ${file?.ctimeNs}`).join();
    const isKnown = checked.get(state) === content && files.every((file) => file?.isFile());
    checked.set(state, content);
    return isKnown;
  };
}

/** Returns the `disk_format` that the user declares for an image, which may differ from its actual format. */
export function diskFormatOf(format: Format): string {
  return format === 'raw' || format === 'qcow2-as-raw' ? 'raw' : 'qcow2';
}

/** Encodes `content` as an image file in the given format. `scratch` is a path for temporary files. */
export async function encodeImage(content: Content, format: Format, scratch: string): Promise<Buffer> {
  if (format === 'raw' || format === 'raw-as-qcow2') return bytesOf(content);
  // A nested image is a qcow2 file whose guest-visible contents are another qcow2 file.
  await writeFile(
    `${scratch}.raw`,
    format === 'nested' ? await encodeImage(content, 'qcow2', scratch) : bytesOf(content),
  );
  const options = format === 'compressed' ? ['-c'] : [];
  await runToEnd(['qemu-img', 'convert', ...options, '-f', 'raw', '-O', 'qcow2', `${scratch}.raw`, scratch]);
  if (format === 'backed')
    await runToEnd(['qemu-img', 'rebase', '-u', '-f', 'qcow2', '-F', 'raw', '-b', '/etc/passwd', scratch]);
  const bytes = await readFile(scratch);
  if (format === 'data-file') bytes[79] = 0b100; // sets the "external data file" incompatible feature bit
  return bytes;
}

/** Writes an extent to a disk the way a guest would. */
export async function writeAsGuest(disk: string, extent: Extent, { scratch, mounts }: Workspace): Promise<void> {
  await writeFile(scratch, bytesOfExtent(extent));
  const source = extent.pattern === 0 ? '-z' : `-s ${scratch}`;
  const write = `write ${source} ${extent.offset} ${extent.bytes}`;
  await runToEnd([...mounts.prefix, 'qemu-io', '-f', 'qcow2', '-t', 'unsafe', '-c', write, disk]);
}

/**
 * Corrupts one byte of a base file, and restores it when the result is disposed. Returns undefined if the file is
 * missing or lazy.
 */
export async function damageFile(path: string): Promise<AsyncDisposable | undefined> {
  if ((await kindOf(path)) !== 'file') return undefined;
  const flip = async (): Promise<void> => {
    await using file = await open(path, 'r+');
    const { buffer } = await file.read(Buffer.alloc(1), { position: DAMAGED_AT });
    await file.write(Buffer.of(~buffer.readUInt8()), { position: DAMAGED_AT });
  };
  await flip();
  return { [Symbol.asyncDispose]: flip };
}

/** An offset at which every image has data and no format has a signature. */
const DAMAGED_AT = 1_500_000;

/**
 * Copies a disk to another host without its backing file. Unlike real hosts, the test hosts each have a different
 * `instances_path`, so the copy is rebased onto the file with the same name in the new host's `_base`.
 */
export async function copyDisk(source: string, target: string): Promise<void> {
  await mkdir(dirname(target), { recursive: true });
  await rm(target, { force: true });
  await copyFile(source, target);
  const backing = await readBackingFile(source);
  if (backing === '') return;
  const moved = join(dirname(target), '..', '_base', basename(backing));
  await runToEnd(['qemu-img', 'rebase', '-u', '-f', 'qcow2', '-F', 'raw', '-b', moved, target]);
}

/** Throws unless the guest-visible data of the qcow2 file equals `content`. */
export async function checkQcow2(
  what: string,
  path: string,
  content: Content,
  { scratch, mounts }: Workspace,
): Promise<void> {
  await rm(scratch, { force: true }); // avoids the sync that ext4 performs when a file is truncated and rewritten
  await runToEnd([...mounts.prefix, 'qemu-img', 'convert', '-f', 'qcow2', '-O', 'raw', path, scratch]);
  const mismatch = await findMismatch(scratch, content);
  if (mismatch) throw new Error(`${what} ${mismatch}`);
}

/**
 * Throws unless every file in `_base` that Nova would use contains the image that its name refers to. Returns the
 * number of files that were read through a symlink.
 */
export async function checkBase(
  instancesPath: string,
  images: ReadonlyMap<string, Image & { readonly label: string }>,
  {
    mounts,
    staysLazy,
    isChecked,
  }: { readonly mounts: Mounts; readonly staysLazy: boolean; readonly isChecked: IsChecked },
): Promise<number> {
  const byPath = new Map([...images].map(([id, image]) => [pathInBase(instancesPath, id), image]));
  const directory = join(instancesPath, '_base');
  let links = 0;
  for (const name of (await readdir(directory)).filter((each) => /^[0-9a-f]{40}$/.test(each))) {
    const path = join(directory, name);
    const image = byPath.get(path);
    if (!image) throw new Error(`the name of ${path} does not match any known image`);
    const what = `${image.label} in ${basename(instancesPath)}/_base`;
    if (image.isRefused) throw new Error(`found ${what}, although Nova rejects that image`);
    const isLink = (await kindOf(path)) === 'link';
    if ((isLink && staysLazy) || (await isChecked([path], image.content))) continue;
    // Quarry can remove the unused symlink of a deleted snapshot at any time, even during this read.
    const mismatch = await findMismatch(mounts.path(path), image.content).catch(async (error: unknown) => {
      if ((await kindOf(path)) !== undefined) throw new Error(`${what} cannot be read: ${messageOf(error)}`);
      if (errorCode(error) !== 'ENOENT' && !image.isDeleted) throw error;
    });
    if (mismatch) throw new Error(`${what} ${mismatch}`);
    if (isLink) links += 1;
  }
  return links;
}

const rendered = new WeakMap<Content, Buffer>();

/** Describes the first difference, if any. Reads into one small buffer, because allocating costs more than comparing. */
async function findMismatch(path: string, content: Content): Promise<string | undefined> {
  const expected = rendered.getOrInsertComputed(content, bytesOf);
  await using file = await open(path);
  const { size } = await file.stat();
  if (size !== expected.length) return `has ${size} bytes, expected ${expected.length}`;
  const buffer = Buffer.allocUnsafe(MIB);
  for (let at = 0; at < size;) {
    const actual = buffer.subarray(0, (await file.read(buffer)).bytesRead);
    if (actual.length === 0) return `ends at byte ${at} of ${size}`;
    if (!actual.equals(expected.subarray(at, at + actual.length)))
      return `has incorrect data at byte ${at + actual.findIndex((byte, index) => byte !== expected[at + index])}`;
    at += actual.length;
  }
  return undefined;
}
