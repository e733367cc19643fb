import { randomUUID } from 'node:crypto';
import { open, stat, statfs, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { errorCode, formatBytes, formatRate, type Abortable } from '@quarry/runtime';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

const MIN_FREE_BYTES = 2 ** 30;
const MIN_FREE_PART = 0.03;
const MIN_FREE_INODES = 10_000;

/** A running node with a gateway still gets Nova its images if the disk fails. */
function levelOfFault({ config, role }: Pick<ExaminedHost, 'config' | 'role'>): 'warning' | 'error' {
  return role === 'node' && config.gateway.listen !== '' ? 'warning' : 'error';
}

/** Compares the free space of the file system with what the cache may take. */
export async function checkDisk({ config, daemon, role }: ExaminedHost): Promise<readonly Finding[]> {
  const space = findingsOf('disk-space');
  const directory = await existing(config.node.dataDirectory);
  const { bavail, blocks, bsize, files, ffree } = await statfs(directory);
  const freeBytes = bavail * bsize;
  const allBytes = blocks * bsize;
  const findings: Finding[] = [];
  const wanted = config.cache.maxBytes;
  const cached = daemon?.cachedBytes ?? 0;
  const left = `${formatBytes(freeBytes)} of ${formatBytes(allBytes)} are free at ${directory}`;
  if (freeBytes < MIN_FREE_BYTES || freeBytes < MIN_FREE_PART * allBytes) {
    findings.push(
      space[levelOfFault({ config, role })](
        `the disk is full: ${left}`,
        'Run "quarry gc --max SIZE" to evict the least recently used images. Then lower cache.maxBytes, or use a larger disk.',
      ),
    );
  } else if (freeBytes + cached < wanted && wanted > allBytes / 4) {
    // The default, a quarter of the disk, gets no warning: the operator does not count on that much space.
    findings.push(
      space.warning(
        `cache.maxBytes is ${formatBytes(wanted)}, but ${left}`,
        'Quarry evicts old images earlier than that, to leave room for other programs (cache.minFree). Lower cache.maxBytes, or use a larger disk.',
      ),
    );
  } else findings.push(space.ok(`${left}. The cache may use ${formatBytes(wanted)}`));
  if (daemon && daemon.cachedBytes > 1.02 * daemon.maxBytes) {
    findings.push(
      space.warning(
        `the cache uses ${formatBytes(daemon.cachedBytes)}, but its limit is ${formatBytes(daemon.maxBytes)}`,
        'No more images can be evicted. Unpin images, or raise cache.maxBytes.',
      ),
    );
  }
  const inodes = findingsOf('disk-inodes');
  // Some file systems (btrfs) have no fixed number and report 0.
  if (files > 0 && ffree < MIN_FREE_INODES)
    findings.push(
      inodes.warning(
        `only ${ffree} inodes are free at ${directory}`,
        'Delete small files of other programs, or create the file system with more inodes.',
      ),
    );
  else findings.push(inodes.ok(files > 0 ? `${ffree} inodes are free` : 'this file system does not run out of inodes'));
  return findings;
}

/** Returns the path, or its nearest parent that exists. */
export async function existing(path: string): Promise<string> {
  try {
    await stat(path);
    return path;
  } catch (error) {
    if (errorCode(error) !== 'ENOENT' || dirname(path) === path) throw error;
    return await existing(dirname(path));
  }
}

const SAMPLE_BYTES = 32 * 2 ** 20;
const BLOCK_BYTES = 2 ** 20;
const SLOW_BYTES_PER_SECOND = 100e6;
const BAD_BYTES_PER_SECOND = 20e6;
/** Time after which the measurement stops early. */
const ENOUGH_MS = 3000;

/** Writes at most 32 MiB beside the cache, syncs and deletes them. */
export async function checkDiskSpeed(
  { config, clock, random }: ExaminedHost,
  { signal }: Abortable,
): Promise<readonly Finding[]> {
  const { ok, warning, error } = findingsOf('disk-speed');
  const path = join(
    await existing(config.node.dataDirectory),
    `.doctor-speed-${Buffer.from(random.bytes(6)).toString('hex')}`,
  );
  const block = random.bytes(BLOCK_BYTES); // zeros would be left out by some disks
  let written = 0;
  const beganMs = clock.now();
  try {
    await using file = await open(path, 'wx', 0o600);
    while (written < SAMPLE_BYTES && clock.now() - beganMs < ENOUGH_MS) {
      signal.throwIfAborted();
      await file.write(block, 0, BLOCK_BYTES, written);
      written += BLOCK_BYTES;
    }
    await file.datasync();
  } finally {
    await rm(path, { force: true });
  }
  const rate = (written * 1000) / Math.max(1, clock.now() - beganMs);
  const message = `the disk of the cache writes ${formatRate(rate)} (test with ${written / BLOCK_BYTES} MiB)`;
  if (rate < BAD_BYTES_PER_SECOND)
    return [
      error(
        message,
        'Downloads cannot be faster than this disk. Check whether it is failing ("smartctl -a") or throttled (IOWriteBandwidthMax of the unit).',
      ),
    ];
  if (rate < SLOW_BYTES_PER_SECOND)
    return [
      warning(
        message,
        'A link of 1 Gbit/s receives 125 MB/s. Move node.dataDirectory to a faster disk, or accept slower downloads.',
      ),
    ];
  return [ok(message)];
}

/** statfs(2), `f_type`. */
const TYPES: ReadonlyMap<number, { readonly name: string; readonly why: string }> = new Map([
  [
    0x01021994,
    { name: 'tmpfs', why: 'it is in memory. A restart of the host deletes the cache, and instances have less memory' },
  ],
  [0x858458f6, { name: 'ramfs', why: 'it is in memory. A restart of the host deletes the cache' }],
  [0x6969, { name: 'NFS', why: 'all data crosses the network twice, and locks are not reliable' }],
  [0xff534d42, { name: 'CIFS', why: 'all data crosses the network twice, and locks are not reliable' }],
  [0x65735546, { name: 'FUSE', why: 'it is slow, and may lose data in a power cut' }],
  [0x794c7630, { name: 'overlayfs', why: 'it belongs to a container, and is deleted with it. Mount a volume' }],
]);

/** Checks whether this user can write to the data directory, and whether its file system suits a cache. */
export async function checkFileSystem({ config, role }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning, [levelOfFault({ config, role })]: fault } = findingsOf('file-system');
  const parent = await existing(config.node.dataDirectory);
  const { type } = await statfs(parent);
  const known = TYPES.get(type);
  const findings = known
    ? [warning(`the cache is on ${known.name}`, `Use a local file system (XFS, ext4, btrfs): ${known.why}.`)]
    : [];
  // No directory and no existing name: the owner of `parent` could turn either into a link while root runs this.
  const probe = join(parent, `.doctor-${randomUUID()}`);
  try {
    await writeFile(probe, Buffer.alloc(BLOCK_BYTES), { flag: 'wx', flush: true });
  } catch (cause) {
    const code = errorCode(cause) ?? String(cause);
    const advice: Readonly<Record<string, string>> = {
      EACCES: `Run "chown -R quarry: ${parent}", or run the command as the user of Quarry.`,
      EROFS:
        'It is mounted read-only. Check "dmesg" for disk errors. A systemd unit needs the directory in ReadWritePaths= or StateDirectory=.',
      ENOSPC: 'The disk is full. Free some space. If the daemon runs, "quarry gc --max SIZE" can do that.',
    };
    const remedy = advice[code] ?? 'Set node.dataDirectory to another directory.';
    findings.push(fault(`cannot write to ${parent}: ${code}`, remedy));
  } finally {
    // The file does not exist if the write has failed, which is a finding already.
    await rm(probe).catch(() => {});
  }
  return findings.length > 0 ? findings : [ok(`${parent} is writable`)];
}
