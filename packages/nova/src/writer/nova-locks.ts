import { mkdir, open, readFile, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { tryLock } from '@quarry/runtime/linux';
import { FILE_MODE, ignoreMissing, type NovaPaths } from './instance-files.ts';

type Host = Pick<NovaPaths, 'instancesPath'>;

/** A line of proc_locks(5) for a write lock that is held: process, major and minor device number, inode. */
const WRITE_LOCK = /^\d+: \w+ +\w+ +WRITE +(-?\d+) ([0-9a-f]+):([0-9a-f]+):(\d+) /gm;
/** The kernel returns its list page by page. If a lock ends between two pages, the reader misses another lock. */
const MAX_READS = 8;
/** The list shows no process for the writer's own locks. */
const NO_PROCESS = '-1';

/**
 * The other process that holds Nova's lock of a base file. Nova holds it while it fetches that file. Taking
 * the lock for a test would delay Nova, so this reads the kernel's list. That list has the processes of containers
 * only if the writer runs outside of them, or in the same one.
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
 * Runs `work` with Nova's lock of a base file. Resolves to undefined at once if Nova has the lock. The caller runs only
 * one call for a file at a time.
 */
export async function withNovaLock<T>(nova: Host, base: string, work: () => Promise<T>): Promise<T | undefined> {
  const path = lockPathOf(nova, base);
  await mkdir(dirname(path), { recursive: true });
  await using file = await open(path, 'a', FILE_MODE);
  // The daemon could end a lock of the process, by sending a descriptor of this file that the writer then closes.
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
    // On btrfs and overlayfs, `stat` reports another device than this list, with the major number 0.
    const isVirtual = (file.dev & 0xfff00n) === 0n;
    if (inode === `${file.ino}` && (isVirtual || device === file.dev)) return holder;
  }
  return undefined;
}
