// Reads, writes and compares the files in Nova's `instances_path`. Only QEMU's tools interpret the data of a disk.
import { createHash } from 'node:crypto';
import { open, readdir, readFile, rm, writeFile, copyFile, mkdir } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import { runToEnd } from '@quarry/storm';
import { bytesOf, bytesOfExtent } from './model.ts';
import type { Content, Extent } from './model.ts';

export function pathInBase(instancesPath: string, image: string): string {
  return join(instancesPath, '_base', createHash('sha1').update(image).digest('hex'));
}

/** Reads the name of the backing file from the header of a qcow2 file. Returns '' if it has none. */
export async function readBackingFile(path: string): Promise<string> {
  await using file = await open(path);
  const { buffer } = await file.read(Buffer.alloc(65_536), { position: 0 });
  const offset = Number(buffer.readBigUInt64BE(8));
  return offset === 0 ? '' : buffer.toString('utf8', offset, offset + buffer.readUInt32BE(16));
}

/** Returns the bytes of an image file with this content. `scratch` is a path for temporary files. */
export async function encodeImage(content: Content, format: 'raw' | 'qcow2', scratch: string): Promise<Buffer> {
  if (format === 'raw') return bytesOf(content);
  await writeFile(`${scratch}.raw`, bytesOf(content));
  await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', `${scratch}.raw`, scratch]);
  return await readFile(scratch);
}

/** Writes to a disk as its guest does. */
export async function writeAsGuest(disk: string, extent: Extent, scratch: string): Promise<void> {
  await writeFile(scratch, bytesOfExtent(extent));
  const source = extent.pattern === 0 ? '-z' : `-s ${scratch}`;
  const write = `write ${source} ${extent.offset} ${extent.bytes}`;
  await runToEnd(['qemu-io', '-f', 'qcow2', '-t', 'unsafe', '-c', write, disk]);
}

/**
 * Copies a disk to another host without its backing file. Real hosts have the same `instances_path`. These hosts do
 * not, so the copy gets the same name in the `_base` of its new host.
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

/** Throws unless a guest reads this content from the qcow2 file. */
export async function checkQcow2(what: string, path: string, content: Content, scratch: string): Promise<void> {
  await rm(scratch, { force: true }); // ext4 syncs a file that is truncated and written again
  await runToEnd(['qemu-img', 'convert', '-f', 'qcow2', '-O', 'raw', path, scratch]);
  checkBytes(what, await readFile(scratch), content);
}

/** Throws unless each file in `_base` that Nova would use has the content of the image that its name stands for. */
export async function checkBase(
  instancesPath: string,
  images: ReadonlyMap<string, { readonly label: string; readonly content: Content }>,
): Promise<void> {
  const byPath = new Map([...images].map(([id, image]) => [pathInBase(instancesPath, id), image]));
  const directory = join(instancesPath, '_base');
  for (const name of (await readdir(directory)).filter((each) => /^[0-9a-f]{40}$/.test(each))) {
    const path = join(directory, name);
    const image = byPath.get(path);
    if (!image) throw new Error(`${path} has the name of no image`);
    const bytes = await readFile(path).catch((error: unknown) => {
      if (errorCode(error) !== 'ENOENT') throw error; // Quarry may remove its own files at any time
    });
    if (bytes) checkBytes(`${image.label} in ${basename(instancesPath)}/_base`, bytes, image.content);
  }
}

const rendered = new WeakMap<Content, Buffer>();

function checkBytes(what: string, actual: Buffer, content: Content): void {
  const expected = rendered.get(content) ?? bytesOf(content);
  rendered.set(content, expected);
  if (actual.equals(expected)) return;
  if (actual.length !== expected.length) throw new Error(`${what} has ${actual.length} bytes, not ${expected.length}`);
  throw new Error(`${what} has wrong data at byte ${actual.findIndex((byte, index) => byte !== expected[index])}`);
}
