import { randomUUID } from 'node:crypto';
import { stat, statfs, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { errorCode, formatBytes } from '@quarry/runtime';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

const MIN_FREE_BYTES = 2 ** 30;
const MIN_FREE_FRACTION = 0.03;

/** A disk failure is only a warning on a running node with a gateway, because Nova still receives its images. */
function severityOfDiskFailure({ config, role }: Pick<ExaminedHost, 'config' | 'role'>): 'warning' | 'error' {
  return role === 'node' && config.gateway.listen !== '' ? 'warning' : 'error';
}

/** Compares the file system's free space with the cache's size limit. */
export async function checkDisk({ config, daemon, role }: ExaminedHost): Promise<readonly Finding[]> {
  const space = findingsOf('disk-space');
  const directory = await existing(config.node.dataDirectory);
  const { bavail, blocks, bsize } = await statfs(directory);
  const freeBytes = bavail * bsize;
  const allBytes = blocks * bsize;
  const findings: Finding[] = [];
  const wanted = config.cache.maxBytes;
  const cached = daemon?.cachedBytes ?? 0;
  const left = `${formatBytes(freeBytes)} of ${formatBytes(allBytes)} free at ${directory}`;
  if (freeBytes < MIN_FREE_BYTES || freeBytes < MIN_FREE_FRACTION * allBytes) {
    findings.push(
      space[severityOfDiskFailure({ config, role })](
        `the disk is full: ${left}`,
        'Run "quarry gc --max SIZE" to evict the least recently used images. Then lower cache.maxBytes, or use a larger disk.',
      ),
    );
  } else if (freeBytes + cached < wanted && wanted > allBytes / 4) {
    // Warn only above the default limit (a quarter of the disk), because only then has the operator explicitly asked
    // for that much space.
    findings.push(
      space.warning(
        `cache.maxBytes is ${formatBytes(wanted)}, but there is only ${left}`,
        'Quarry will evict old images before it reaches this limit, to leave free space for other programs (cache.minFree). Lower cache.maxBytes, or use a larger disk.',
      ),
    );
  } else findings.push(space.ok(`${left}. The cache can use up to ${formatBytes(wanted)}`));
  if (daemon && daemon.cachedBytes > 1.02 * daemon.maxBytes) {
    findings.push(
      space.warning(
        `the cache uses ${formatBytes(daemon.cachedBytes)}, but its limit is ${formatBytes(daemon.maxBytes)}`,
        'No more images can be evicted. Unpin images, or raise cache.maxBytes.',
      ),
    );
  }
  return findings;
}

/** Returns the path if it exists, and otherwise its nearest existing ancestor. */
export async function existing(path: string): Promise<string> {
  try {
    await stat(path);
    return path;
  } catch (error) {
    if (errorCode(error) !== 'ENOENT' || dirname(path) === path) throw error;
    return await existing(dirname(path));
  }
}

const BLOCK_BYTES = 2 ** 20;

/** File systems that are unsuitable for the cache, keyed by `f_type` from statfs(2). */
const TYPES: ReadonlyMap<number, { readonly name: string; readonly why: string }> = new Map([
  [
    0x01021994,
    {
      name: 'tmpfs',
      why: 'tmpfs is held in memory, so a reboot erases the cache and less memory is left for instances',
    },
  ],
  [0x858458f6, { name: 'ramfs', why: 'ramfs is held in memory, so a reboot erases the cache' }],
  [0x6969, { name: 'NFS', why: 'with NFS, all data crosses the network twice and locking is unreliable' }],
  [0xff534d42, { name: 'CIFS', why: 'with CIFS, all data crosses the network twice and locking is unreliable' }],
  [0x65735546, { name: 'FUSE', why: 'FUSE is slow and can lose data in a power failure' }],
  [
    0x794c7630,
    { name: 'overlayfs', why: 'overlayfs belongs to a container and is deleted with it. Mount a volume instead' },
  ],
]);

/** Checks that the current user can write to the data directory and that its file system is suitable for a cache. */
export async function checkFileSystem({ config, role }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning, [severityOfDiskFailure({ config, role })]: fault } = findingsOf('file-system');
  const parent = await existing(config.node.dataDirectory);
  const { type } = await statfs(parent);
  const known = TYPES.get(type);
  const findings = known
    ? [warning(`the cache is on ${known.name}`, `Use a local file system (XFS, ext4, btrfs): ${known.why}.`)]
    : [];
  // Probe with a new, randomly named file. This may run as root, and the owner of `parent` could replace any
  // predictable path with a symlink.
  const probe = join(parent, `.doctor-${randomUUID()}`);
  try {
    await writeFile(probe, Buffer.alloc(BLOCK_BYTES), { flag: 'wx', flush: true });
  } catch (cause) {
    const code = errorCode(cause) ?? String(cause);
    const advice: Readonly<Record<string, string>> = {
      EACCES: `Run "chown -R quarry: ${parent}", or run this command as the Quarry user.`,
      EROFS:
        'The file system is mounted read-only. Check "dmesg" for disk errors. Under systemd, the unit must list the directory in ReadWritePaths= or StateDirectory=.',
      ENOSPC: 'The disk is full. Free some space, for example with "quarry gc --max SIZE" if the daemon is running.',
    };
    const fix = advice[code] ?? 'Set node.dataDirectory to another directory.';
    findings.push(fault(`cannot write to ${parent}: ${code}`, fix));
  } finally {
    // If the write failed, the file does not exist, and that failure has already been reported.
    await rm(probe).catch(() => {});
  }
  return findings.length > 0 ? findings : [ok(`${parent} is writable`)];
}
