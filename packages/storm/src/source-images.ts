import { createHash } from 'node:crypto';
import { link, mkdir, open, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { limits } from '@quarry/content';
import { countWrongBytes, runToEnd } from '@quarry/rig';
import { createSemaphore, type Abortable } from '@quarry/runtime';
import type { Storm, StormRun } from '@quarry/scenario';
import { countChunks } from './images/count-chunks.ts';
import type { ChunkCount, ChunkIndex } from './images/count-chunks.ts';
import { makeChangedDisk, makeBaseImageDisk } from './images/ext4-disks.ts';
import type { BaseImageDisk } from './images/ext4-disks.ts';
import { addRepeats, randomData, SECTOR_BYTES, writePartitionTable } from './images/guest-data.ts';

/**
 * The generated image files for a scenario. With random content, two images share exactly the chunks that the scenario
 * specifies: chunk `c` of pack `p` is the same 64 KiB in every image. Images with a file system only approximate the
 * scenario, so their actual chunks are counted after the files are generated.
 */
export interface SourceImages {
  /** In scenario order. */
  readonly files: readonly SourceImage[];
  /** Returns the number of bytes in `file` that differ from the image, including missing and extra bytes. */
  countWrongBytes(image: number, file: string, options: Abortable): Promise<number>;
}

export interface SourceImage {
  readonly name: string;
  readonly path: string;
  readonly sizeBytes: number;
  /** Hex-encoded. */
  readonly sha512: string;
  /** If `path` is a compressed qcow2 file, the path of the equivalent raw disk. */
  readonly rawPath?: string;
  /** If `path` is a snapshot as Nova creates it (an uncompressed qcow2 file), the index of its base image. */
  readonly baseImage?: number;
  /** Default: raw. */
  readonly format?: 'qcow2';
  /**
   * Hex-encoded. The gateway prepares a disk or base file only for images that have this checksum, so a raw image needs
   * it only if `until` is `disk`.
   */
  readonly md5?: string;
  /**
   * Chunk counts of the raw disk (`rawPath`) if there is one, and otherwise of `path`. Undefined for random content,
   * which is incompressible.
   */
  readonly count?: ChunkCount;
}

/** Controls how images are stored and how far hosts process them. */
export interface LoadTestMode {
  /**
   * When an unshelve counts as finished: the gateway has sent the last byte (default), `quarry fetch` has exited, or
   * the disk is ready.
   */
  readonly until?: 'image' | 'file' | 'disk' | undefined;
  /** Whether Glance stores compressed qcow2 files, as Linux distributions publish them. Requires qemu-img. */
  readonly isCompressed?: boolean | undefined;
}

export interface SourceImagesOptions extends LoadTestMode, Abortable {
  /** Created if missing. */
  readonly directory: string;
  /** A 32-bit integer. */
  readonly seed: number;
  /** Called with the number of images created so far. */
  readonly onCreated?: (count: number) => void;
}

const CHUNK = limits.fixedChunkBytes;
const CHUNKS_PER_WRITE = 16;
const CONCURRENT_IMAGES = 4;

/** Returns the index of a snapshot's base image, which is the first earlier image that shares chunks with it. */
export function baseOf({ images }: Storm, image: number): number | undefined {
  const packs = new Set(images[image]?.runs.map(({ pack }) => pack));
  const base = images.slice(0, image).findIndex(({ runs }) => runs.some(({ pack }) => packs.has(pack)));
  return base < 0 ? undefined : base;
}

export function chunksOf(runs: readonly StormRun[] = []): number {
  return runs.reduce((sum, { chunkCount }) => sum + chunkCount, 0);
}

export async function makeSourceImages(storm: Storm, options: SourceImagesOptions): Promise<SourceImages> {
  await mkdir(options.directory, { recursive: true });
  const make = (storm.content === 'ext4' ? createExt4Maker : createRandomMaker)(storm, options);
  const slots = createSemaphore(CONCURRENT_IMAGES);
  const failed = new AbortController();
  let created = 0;
  const making = storm.images.map(async ({ name }, image) => {
    const file = await slots.run(() => make(image, name, join(options.directory, `${name}.img`)), failed);
    options.onCreated?.((created += 1));
    return file;
  });
  const files = await Promise.all(making).catch(async (error: unknown) => {
    // The caller will remove the directory, so wait until no command is writing to it.
    failed.abort();
    await Promise.allSettled(making);
    throw error;
  });
  return {
    files,
    async countWrongBytes(image, file, abortOptions) {
      const source = files[image];
      if (source === undefined) throw new RangeError(`the scenario has no image ${image}`);
      if (options.until === 'disk') return await countWrongDiskBytes(source, file, abortOptions);
      return await countWrongBytes(source.path, file, abortOptions);
    },
  };
}

/** Creates an image, using `path` for its raw disk. Calls start in image order. */
type Maker = (image: number, name: string, path: string) => Promise<SourceImage>;

/** Creates images with random content. Raw images with identical chunks are hard links to one file. */
function createRandomMaker(storm: Storm, options: SourceImagesOptions): Maker {
  const created = new Map<string, Promise<SourceImage>>();
  return async (image, name, path) => {
    const runs = storm.images[image]?.runs ?? [];
    const write = async (): Promise<SourceImage> => ({ name, path, ...(await writeRuns(path, runs, options)) });
    const baseImage = options.until === 'disk' ? baseOf(storm, image) : undefined;
    if (baseImage !== undefined) return await toSnapshot(await write(), baseImage, options);
    if (options.isCompressed) return (await toCompressed(await write(), options)).file;
    const key = JSON.stringify(runs);
    const first = created.get(key) ?? write().then((raw) => withChecksum(raw, options));
    created.set(key, first);
    const same = await first;
    if (same.path !== path) await link(same.path, path);
    return { ...same, name, path };
  };
}

async function withChecksum(raw: SourceImage, options: SourceImagesOptions): Promise<SourceImage> {
  return options.until === 'disk' ? { ...raw, md5: await hashFile('md5', raw.path, options) } : raw;
}

/** Hashes in a child process to use the other CPU cores. */
async function hashFile(algorithm: 'md5' | 'sha512', path: string, { signal }: Abortable): Promise<string> {
  const { stdout } = await runToEnd(['openssl', 'dgst', `-${algorithm}`, '-r', path], { signal });
  return stdout.split(' ')[0] ?? '';
}

function createExt4Maker(storm: Storm, options: SourceImagesOptions): Maker {
  const baseImages = new Map<number, Promise<{ disk: BaseImageDisk; file: SourceImage; index: ChunkIndex }>>();
  const freeBytes = CHUNK * Math.max(...storm.images.map(({ runs }) => chunksOf(runs)));
  return async (number, name, path) => {
    const { runs = [] } = storm.images[number] ?? {};
    const base = baseOf(storm, number);
    const baseImage = base === undefined ? undefined : baseImages.get(base);
    if (base === undefined || baseImage === undefined) {
      const sizes = { dataBytes: CHUNK * chunksOf(runs), freeBytes };
      const making = makeBaseImageDisk(path, { ...options, ...sizes, number }).then(async (disk) => ({
        disk,
        ...(await toCompressed({ name, path }, options)),
      }));
      baseImages.set(number, making);
      return (await making).file;
    }
    const { disk, index } = await baseImage;
    const packs = new Set(storm.images[base]?.runs.map(({ pack }) => pack));
    const chunks = chunksOf(runs.filter(({ pack }) => !packs.has(pack)));
    await makeChangedDisk(disk, path, { ...options, number, chunks });
    const file = await toSnapshot({ name, path }, base, options);
    return { ...file, count: (await countChunks(file.path, index, options)).count };
  };
}

type RawDisk = Pick<SourceImage, 'name' | 'path'>;

async function toSnapshot(raw: RawDisk, baseImage: number, abortOptions: Abortable): Promise<SourceImage> {
  const file = await toQcow2(raw, [], abortOptions);
  await rm(raw.path);
  return { ...file, baseImage };
}

async function toCompressed(raw: RawDisk, abortOptions: Abortable): Promise<{ file: SourceImage; index: ChunkIndex }> {
  const file = await toQcow2(raw, ['-c'], abortOptions);
  const { count, index } = await countChunks(raw.path, undefined, abortOptions);
  return { index, file: { ...file, rawPath: raw.path, count } };
}

async function toQcow2(raw: RawDisk, flags: readonly string[], { signal }: Abortable): Promise<SourceImage> {
  const path = `${raw.path}.qcow2`;
  await runToEnd(['qemu-img', 'convert', ...flags, '-f', 'raw', '-O', 'qcow2', raw.path, path], { signal });
  const hashing = [hashFile('sha512', path, { signal }), hashFile('md5', path, { signal })] as const;
  const [sha512, md5, { size }] = await Promise.all([...hashing, stat(path)]);
  return { name: raw.name, path, format: 'qcow2', sizeBytes: size, sha512, md5 };
}

/**
 * Compares the guest-visible contents of the qcow2 file `disk` with the source. If `disk` is unreadable, every byte
 * counts as corrupt.
 */
async function countWrongDiskBytes(source: SourceImage, disk: string, { signal }: Abortable): Promise<number> {
  const { format = 'raw' } = source;
  const succeeds = (...args: readonly string[]): Promise<boolean> =>
    runToEnd(['qemu-img', ...args], { signal }).then(
      () => true,
      () => {
        signal.throwIfAborted();
        return false;
      },
    );
  if (await succeeds('compare', '-f', format, '-F', 'qcow2', source.path, disk)) return 0;
  const wanted = `${disk}.wanted`;
  const found = `${disk}.found`;
  try {
    if (!(await succeeds('convert', '-f', 'qcow2', '-O', 'raw', disk, found))) return source.sizeBytes;
    await runToEnd(['qemu-img', 'convert', '-f', format, '-O', 'raw', source.path, wanted], { signal });
    return await countWrongBytes(wanted, found, { signal });
  } finally {
    await Promise.all([wanted, found].map((path) => rm(path, { force: true })));
  }
}

/**
 * Writes a new file with the given chunks, whose contents depend only on the seed, pack and chunk number. The first
 * chunk of each pack contains a partition table, so that Quarry and Nova accept the disk.
 */
export async function writeRuns(
  path: string,
  runs: readonly StormRun[],
  { seed, signal, isCompressed }: Omit<SourceImagesOptions, 'directory'>,
): Promise<Pick<SourceImage, 'sizeBytes' | 'sha512'>> {
  const hash = createHash('sha512');
  await using file = await open(path, 'wx');
  const batch: Buffer[] = [];
  const flush = async (): Promise<void> => {
    signal.throwIfAborted();
    const bytes = Buffer.concat(batch.splice(0));
    hash.update(bytes);
    await file.writeFile(bytes); // unlike `write`, throws if the disk fills up
  };
  for (const { pack, firstChunk, chunkCount } of runs) {
    for (let chunk = firstChunk; chunk < firstChunk + chunkCount; chunk += 1) {
      const bytes = randomData(CHUNK, [seed, pack, chunk]);
      if (chunk === 0) writePartitionTable(bytes, 2 ** 20);
      if (isCompressed) addRepeats(bytes, SECTOR_BYTES);
      if (batch.push(bytes) === CHUNKS_PER_WRITE) await flush();
    }
  }
  await flush();
  return { sizeBytes: CHUNK * chunksOf(runs), sha512: hash.digest('hex') };
}
