import { createCipheriv, createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { link, mkdir, open } from 'node:fs/promises';
import { join } from 'node:path';
import { limits } from '@quarry/content';
import type { Storm, StormRun } from '@quarry/scenario';
import { countWrongBytes } from './toolkit/images.ts';
import { runToEnd } from './toolkit/processes.ts';

/**
 * The images of a storm as files. Two images share exactly the chunks that the storm says: chunk `c` of pack `p` has
 * the same 64 KiB in all images. They begin like raw disks, so that Quarry cuts them into chunks of 64 KiB.
 */
export interface SourceImages {
  /** In the order of the storm. */
  readonly files: readonly SourceImage[];
  /** Number of bytes in `file` that differ from the image, including missing and additional bytes. */
  countWrongBytes(image: number, file: string, options: { readonly signal: AbortSignal }): Promise<number>;
}

export interface SourceImage {
  readonly name: string;
  readonly path: string;
  readonly sizeBytes: number;
  /** In hexadecimal. */
  readonly sha512: string;
  /** Set if `path` is a compressed qcow2 file: the disk that it contains. */
  readonly rawPath?: string;
  /** In hexadecimal. Only compressed images have it: the gateway places no base file without this checksum. */
  readonly md5?: string;
}

export interface SourceImagesOptions {
  /** Created if missing. */
  readonly directory: string;
  /** 32 bits. */
  readonly seed: number;
  /** Makes compressed qcow2 files, as distributions do. Needs qemu-img. */
  readonly isCompressed?: boolean | undefined;
  readonly signal: AbortSignal;
}

const CHUNK = limits.fixedChunkBytes;
const CHUNKS_PER_WRITE = 16;

/** Creates one file after the other. Images with the same chunks are hard links to one file. */
export async function makeSourceImages(storm: Storm, options: SourceImagesOptions): Promise<SourceImages> {
  await mkdir(options.directory, { recursive: true });
  const files: SourceImage[] = [];
  const made = new Map<string, SourceImage>();
  for (const { name, runs } of storm.images) {
    const path = join(options.directory, `${name}.img`);
    const same = made.get(JSON.stringify(runs));
    const file = same ? { ...same, name, path } : { name, path, ...(await writeRuns(path, runs, options)) };
    if (same) await link(same.path, path);
    made.set(JSON.stringify(runs), file);
    files.push(file);
  }
  if (options.isCompressed) for (const [image, file] of files.entries()) files[image] = await compress(file, options);
  return {
    files,
    async countWrongBytes(image, file, { signal }) {
      const source = files[image];
      if (source === undefined) throw new RangeError(`there is no image ${image}`);
      return await countWrongBytes(source.rawPath ?? source.path, file, { signal });
    },
  };
}

async function compress({ name, path: rawPath }: SourceImage, { signal }: SourceImagesOptions): Promise<SourceImage> {
  const path = `${rawPath}.qcow2`;
  await runToEnd(['qemu-img', 'convert', '-c', '-f', 'raw', '-O', 'qcow2', rawPath, path], { signal });
  const [hash, md5, stream] = [createHash('sha512'), createHash('md5'), createReadStream(path, { signal })];
  for await (const bytes of stream) for (const each of [hash, md5]) each.update(bytes as Buffer);
  return { name, path, rawPath, sizeBytes: stream.bytesRead, sha512: hash.digest('hex'), md5: md5.digest('hex') };
}

/** Writes a new file with these chunks. */
export async function writeRuns(
  path: string,
  runs: readonly StormRun[],
  { seed, signal, isCompressed }: Omit<SourceImagesOptions, 'directory'>,
): Promise<Pick<SourceImage, 'sizeBytes' | 'sha512'>> {
  const hash = createHash('sha512');
  const batch = Buffer.allocUnsafe(CHUNKS_PER_WRITE * CHUNK);
  await using file = await open(path, 'wx');
  let sizeBytes = 0;
  let filled = 0;
  const flush = async (): Promise<void> => {
    signal.throwIfAborted();
    const bytes = batch.subarray(0, filled);
    hash.update(bytes);
    await file.writeFile(bytes); // throws if the disk is full, where `write` may write less
    sizeBytes += filled;
    filled = 0;
  };
  for (const { pack, firstChunk, chunkCount } of runs) {
    for (let chunk = firstChunk; chunk < firstChunk + chunkCount; chunk += 1) {
      writeChunk(batch, filled, { seed, pack, chunk });
      if (isCompressed) addRepeats(batch.subarray(filled, filled + CHUNK));
      filled += CHUNK;
      if (filled === batch.length) await flush();
    }
  }
  if (filled > 0) await flush();
  return { sizeBytes, sha512: hash.digest('hex') };
}

const PARTITIONS_AT = 446;
/** An entry of the partition table: bootable, type 0x83, 2,048 sectors from sector 2,048 on. */
const LINUX_PARTITION = [0x80, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0];
const BOOT_SIGNATURE_AT = 510;
const ZEROS: Buffer = Buffer.alloc(CHUNK);

/**
 * Writes the 64 KiB of one chunk, which depend only on seed, pack and chunk number: the keystream of AES-128-CTR. The
 * first chunk of a pack has the signature of a boot sector, so that Quarry recognizes a raw disk.
 */
function writeChunk(
  target: Buffer,
  offset: number,
  { seed, pack, chunk }: { seed: number; pack: number; chunk: number },
): void {
  const key = Buffer.alloc(16);
  key.writeUInt32LE(seed >>> 0, 0);
  key.writeUInt32LE(pack, 4);
  key.writeUInt32LE(chunk, 8);
  createCipheriv('aes-128-ctr', key, ZEROS.subarray(0, 16)).update(ZEROS).copy(target, offset);
  if (chunk === 0) target.writeUInt16BE(0x55aa, offset + BOOT_SIGNATURE_AT);
}

/**
 * Overwrites random bytes with short copies of earlier ones. The result resembles the files of a Linux guest: it
 * shrinks to a third, and qemu-img takes as long to decompress it. The partition table is one that Nova accepts.
 */
function addRepeats(chunk: Buffer): void {
  chunk.fill(0, PARTITIONS_AT, BOOT_SIGNATURE_AT).set(LINUX_PARTITION, PARTITIONS_AT);
  for (let at = BOOT_SIGNATURE_AT + 2; at < chunk.length - 32; ) {
    const random = chunk.readUInt32LE(at + 4);
    const distance = 1 + ((random >>> 8) % Math.min(at, 2048));
    for (const end = at + 4 + (random & 15); at < end; at += 1) chunk[at] = chunk[at - distance] ?? 0;
    at += (random >>> 4) % 5;
  }
}
