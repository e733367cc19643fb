import { createCipheriv, createHash } from 'node:crypto';
import { link, mkdir, open } from 'node:fs/promises';
import { join } from 'node:path';
import { limits } from '@quarry/content';
import type { Storm, StormRun } from '@quarry/scenario';
import { countWrongBytes } from './toolkit/images.ts';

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
}

export interface SourceImagesOptions {
  /** Created if missing. */
  readonly directory: string;
  /** 32 bits. */
  readonly seed: number;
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
  return {
    files,
    async countWrongBytes(image, file, { signal }) {
      const source = files[image];
      if (source === undefined) throw new RangeError(`there is no image ${image}`);
      return await countWrongBytes(source.path, file, { signal });
    },
  };
}

/** Writes a new file with these chunks. */
export async function writeRuns(
  path: string,
  runs: readonly StormRun[],
  { seed, signal }: Pick<SourceImagesOptions, 'seed' | 'signal'>,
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
      filled += CHUNK;
      if (filled === batch.length) await flush();
    }
  }
  if (filled > 0) await flush();
  return { sizeBytes, sha512: hash.digest('hex') };
}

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
