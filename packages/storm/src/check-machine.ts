import { constants, copyFile, mkdtempDisposable, statfs, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { limits } from '@quarry/content';
import { findCommand } from '@quarry/rig';
import { errorCode, formatBytes } from '@quarry/runtime';
import type { Storm } from '@quarry/scenario';
import { baseOf, chunksOf } from './source-images.ts';
import type { LoadTestMode } from './source-images.ts';
import { LoadTestError } from './load-test-error.ts';

const MIB = 2 ** 20;
/** Private memory per host during a load test: the daemon and its clients, plus the disk writer with `--until disk`. */
const HOST_BYTES = { image: 60 * MIB, file: 60 * MIB, disk: 120 * MIB } as const;

/** Maps each required program to the Debian package that provides it. */
function packagesFor({ content }: Storm, { until }: LoadTestMode): Readonly<Record<string, string>> {
  return {
    ...(until === 'disk' && { 'qemu-img': 'qemu-utils', openssl: 'openssl', flock: 'util-linux' }),
    ...(content === 'ext4' && {
      'qemu-img': 'qemu-utils',
      openssl: 'openssl',
      mke2fs: 'e2fsprogs',
      debugfs: 'e2fsprogs',
    }),
  };
}

/** Estimates the disk space required for the images in Glance, one file per unshelve, and Quarry's caches. */
function diskBytesFor(storm: Storm, { until }: LoadTestMode): number {
  const sizes = storm.images.map(({ runs }) => limits.fixedChunkBytes * chunksOf(runs));
  const stored = new Map(
    storm.unshelves.map(({ host, image }) => [`${host} ${baseOf(storm, image) ?? image}`, sizes[image] ?? 0]),
  );
  const sum = (numbers: Iterable<number>): number => [...numbers].reduce((total, bytes) => total + bytes, 0);
  const received = sum(storm.unshelves.map(({ image }) => sizes[image] ?? 0));
  return sum(sizes) + received + (until === 'disk' ? 2 : 1) * sum(stored.values());
}

/**
 * Checks that this machine has the required programs, enough memory, and a suitable file system at `directory`.
 * @throws LoadTestError STORM_IMPOSSIBLE_HERE
 */
export async function checkMachine(storm: Storm, mode: LoadTestMode, directory: string): Promise<void> {
  const missing = Object.entries(packagesFor(storm, mode)).filter(([program]) => !findCommand(program));
  if (missing.length > 0) {
    const programs = missing.map(([program]) => program);
    const packages = new Set(missing.map(([, name]) => name));
    refuse(`${programs.join(', ')}. Install the packages ${[...packages].join(', ')}`);
  }
  const hostBytes = HOST_BYTES[mode.until ?? 'image'];
  const memoryBytes = process.availableMemory();
  if (storm.hosts.length * hostBytes > memoryBytes)
    refuse(
      `${formatBytes(storm.hosts.length * hostBytes)} of memory, but only ${formatBytes(memoryBytes)} is available. Use --hosts ${Math.floor(memoryBytes / hostBytes)}`,
    );
  const diskBytes = diskBytesFor(storm, mode);
  const { bavail, bsize } = await statfs(directory);
  if (diskBytes > bavail * bsize)
    refuse(
      `${formatBytes(diskBytes)} in ${directory}, but only ${formatBytes(bavail * bsize)} is free. Use a smaller --scale, or set TMPDIR`,
    );
  if (mode.until === 'disk' && storm.hostCosts?.cloneDisks && !(await canClone(directory)))
    refuse(`a file system with reflinks, because the scenario sets hosts.cloneDisks. Set TMPDIR to a directory on XFS`);
}

async function canClone(directory: string): Promise<boolean> {
  await using probe = await mkdtempDisposable(join(directory, 'clone-'));
  await writeFile(join(probe.path, 'source'), 'probe');
  try {
    await copyFile(join(probe.path, 'source'), join(probe.path, 'clone'), constants.COPYFILE_FICLONE_FORCE);
    return true;
  } catch (error) {
    if (['ENOTSUP', 'EOPNOTSUPP', 'EINVAL', 'EXDEV', 'ENOTTY'].includes(errorCode(error) ?? '')) return false;
    throw error;
  }
}

function refuse(need: string): never {
  throw new LoadTestError('STORM_IMPOSSIBLE_HERE', `this load test requires ${need}`);
}
