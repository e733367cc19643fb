/** Builds raw disks with a real ext4 file system: base images, and copies of them that a guest has modified. */
import { mkdir, open, rm, truncate, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { limits } from '@quarry/content';
import { findCommand, runToEnd } from '@quarry/rig';
import { createSeededRandom, type Abortable, type Random } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import { addRepeats, PARTITION_AT, randomData, SECTOR_BYTES, writePartitionTable } from './guest-data.ts';

export interface BaseImageDisk {
  readonly path: string;
  /** Paths of the files inside the file system. */
  readonly files: readonly string[];
  /** Numbers of the file system blocks that hold those files. */
  readonly blocks: readonly number[];
}

interface DiskOptions extends Abortable {
  readonly seed: number;
  /** Must be unique per disk, because it seeds the disk's contents. */
  readonly number: number;
}

const BLOCK_BYTES = 4096;
/** Size of an empty file system, large enough for a journal. */
const EMPTY_BYTES = 16 * 2 ** 20;
const DIRECTORIES = ['usr/bin', 'usr/lib', 'usr/share', 'etc', 'var/lib', 'var/log'];
/** Fraction of files that are incompressible, such as archives, photos or encrypted data. */
const INCOMPRESSIBLE = 0.25;
/** File sizes range from 1 KiB up to this fraction of all new data. */
const LARGEST_FILE = 1 / 16;
/**
 * Number of chunks that change in every modified disk because they hold metadata: the superblock, bitmaps, inodes,
 * directories and qcow2 tables.
 */
const METADATA_CHUNKS = 8;

/** Creates a partitioned disk that holds `dataBytes` in files and has space for another `freeBytes`. */
export async function makeBaseImageDisk(
  path: string,
  { dataBytes, freeBytes, ...options }: DiskOptions & { readonly dataBytes: number; readonly freeBytes: number },
): Promise<BaseImageDisk> {
  const tree = `${path}.files`;
  const files = await writeFiles(tree, dataBytes, createGuest(options));
  const partitionBytes = EMPTY_BYTES + 2 ** 20 * Math.ceil((1.5 * (dataBytes + freeBytes)) / 2 ** 20);
  const sector = Buffer.alloc(SECTOR_BYTES);
  writePartitionTable(sector, partitionBytes);
  await writeFile(path, sector);
  await truncate(path, PARTITION_AT + partitionBytes);
  const layout = ['-t', 'ext4', '-b', String(BLOCK_BYTES), '-I', '256', '-E', `offset=${PARTITION_AT},nodiscard`];
  const size = String(partitionBytes / BLOCK_BYTES);
  await runToEnd([findCommand('mke2fs') ?? 'mke2fs', '-q', '-F', ...layout, '-d', tree, path, size], options);
  await rm(tree, { recursive: true });
  const listed = await debugfs(
    path,
    files.map((file) => `blocks ${file}`),
    options,
  );
  const blocks = listed
    .split('\n')
    .flatMap((line) => (/^[\d ]+$/.test(line) ? line.trim().split(' ').map(Number) : []));
  return { path, files, blocks };
}

/**
 * Copies a disk and modifies about `chunks` chunks as a guest would. Half of those chunks hold new files, and each of
 * the others has one overwritten block. The simulated guest also reads and deletes some files.
 */
export async function makeChangedDisk(
  baseImage: BaseImageDisk,
  path: string,
  { chunks, ...options }: DiskOptions & { readonly chunks: number },
): Promise<void> {
  const guest = createGuest(options);
  const any = <T>(list: readonly T[]): T | undefined => list[Math.floor(guest.random.next() * list.length)];
  const half = Math.max(1, Math.round((chunks - METADATA_CHUNKS) / 2));
  await runToEnd(['cp', '--sparse=always', baseImage.path, path], options);
  {
    await using disk = await open(path, 'r+');
    for (let left = half; left > 0; left -= 1)
      await disk.write(
        guest.data(BLOCK_BYTES),
        0,
        BLOCK_BYTES,
        PARTITION_AT + BLOCK_BYTES * (any(baseImage.blocks) ?? 0),
      );
  }
  const tree = `${path}.files`;
  const files = await writeFiles(tree, half * limits.fixedChunkBytes, guest);
  const commands = [
    ...files.flatMap((file, index) => [`cd ${dirname(file)}`, `write "${join(tree, file)}" new-${index}`]),
    ...files.map(() => `set_inode_field ${any(baseImage.files)} atime @${2e9 - options.number}`),
    `rm ${any(baseImage.files)}`,
  ];
  await debugfs(path, commands, options);
  await rm(tree, { recursive: true });
}

interface Guest {
  readonly random: Random;
  /** Generates new file contents. */
  data(length: number): Buffer;
}

function createGuest({ seed, number }: DiskOptions): Guest {
  const random = createSeededRandom(randomData(4, [seed, number, 0]).readUInt32LE());
  let count = 0;
  return {
    random,
    data(length) {
      const bytes = randomData(length, [seed, number, (count += 1)]);
      if (random.next() >= INCOMPRESSIBLE) addRepeats(bytes, 64);
      return bytes;
    },
  };
}

/** Writes files with log-uniformly distributed sizes, and returns their absolute paths within the tree. */
async function writeFiles(tree: string, totalBytes: number, guest: Guest): Promise<readonly string[]> {
  for (const directory of DIRECTORIES) await mkdir(join(tree, directory), { recursive: true });
  const largestKiB = Math.max(256, (totalBytes * LARGEST_FILE) / 1024);
  const files: string[] = [];
  for (let left = totalBytes; left > 0;) {
    const length = Math.min(left, Math.round(1024 * largestKiB ** guest.random.next()));
    const file = `/${DIRECTORIES[files.length % DIRECTORIES.length]}/file-${files.length}`;
    await writeFile(join(tree, file), guest.data(length));
    files.push(file);
    left -= length;
  }
  return files;
}

/**
 * Runs debugfs commands on a disk. debugfs always exits with 0, so anything that follows its version line on standard
 * error is treated as an error.
 */
async function debugfs(path: string, commands: readonly string[], { signal }: Abortable): Promise<string> {
  const command = [findCommand('debugfs') ?? 'debugfs', '-w', '-f', '-', `${path}?offset=${PARTITION_AT}`];
  const { stdout, stderr } = await runToEnd(command, { signal, input: `${commands.join('\n')}\n` });
  const [, problem] = stderr.trim().split('\n');
  if (problem) throw new LoadTestError('STORM_PART_FAILED', `debugfs could not modify ${path}: ${problem}`);
  return stdout;
}
