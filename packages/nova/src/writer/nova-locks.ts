import { mkdir, open, readFile, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { tryLock } from '@quarry/runtime/linux';
import { FILE_MODE, ignoreMissing, type NovaPaths } from './instance-files.ts';

type Host = Pick<NovaPaths, 'instancesPath'>;

/**
 * Matches a held write lock in proc_locks(5), and captures the PID, the major and minor device numbers, and the inode.
 */
const WRITE_LOCK = /^\d+: \w+ +\w+ +WRITE +(-?\d+) ([0-9a-f]+):([0-9a-f]+):(\d+) /gm;
/**
 * The kernel returns `/proc/locks` one page at a time. If any lock is released between two pages, the entries shift and
 * the reader can miss an unrelated lock. The list is therefore read up to this many times.
 */
const MAX_READS = 8;
/**
 * The PID that `/proc/locks` shows for the disk writer's own locks, which belong to a descriptor instead of a process.
 */
const NO_PROCESS = '-1';

/**
 * Returns the PID of the other process that holds Nova's lock on a base file. Nova holds this lock while it downloads
 * the file. The PID comes from `/proc/locks`, because probing the lock by acquiring it would delay Nova. A process in a
 * container is listed there only if the disk writer runs on the host or in the same container.
 */
export async function findLockHolder(nova: Host, base: string): Promise<string | undefined> {
  const file = await stat(lockPathOf(nova, base), { bigint: true }).catch(ignoreMissing);
  if (!file) return undefined;
  for (let reads = 0; reads < MAX_READS; reads += 1) {
    const holder = holderIn(await readFile('/proc/locks', 'latin1'), file);
    if (holder !== undefined) return holder === NO_PROCESS ? undefined : holder;
  }
  return undefined;
}

/**
 * Runs `work` while holding Nova's lock on a base file. Resolves to undefined immediately if Nova holds the lock. The
 * caller must serialize calls for the same file.
 */
export async function withNovaLock<T>(nova: Host, base: string, work: () => Promise<T>): Promise<T | undefined> {
  const path = lockPathOf(nova, base);
  await mkdir(dirname(path), { recursive: true });
  await using file = await open(path, 'a', FILE_MODE);
  // Tie the lock to the descriptor. The daemon could release a process-wide lock by sending another descriptor for this
  // file, which the disk writer would then close.
  return tryLock(file.fd, 'descriptor') ? await work() : undefined;
}

export function lockPathOf({ instancesPath }: Host, base: string): string {
  return join(instancesPath, 'locks', `nova-${basename(base)}`);
}

function holderIn(locks: string, file: { readonly dev: bigint; readonly ino: bigint }): string | undefined {
  for (const [, holder, major = '', minor = '', inode] of locks.matchAll(WRITE_LOCK)) {
    const high = BigInt(`0x${major}`);
    const low = BigInt(`0x${minor}`);
    const device = ((low & ~0xffn) << 12n) | (high << 8n) | (low & 0xffn);
    // On btrfs and overlayfs, `stat` reports a virtual device (major number 0) that differs from the one in
    // `/proc/locks`.
    const isVirtual = (file.dev & 0xfff00n) === 0n;
    if (inode === `${file.ino}` && (isVirtual || device === file.dev)) return holder;
  }
  return undefined;
}
