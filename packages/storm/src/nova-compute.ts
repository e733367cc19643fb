/** What nova-compute does with its files: `images.fetch_to_raw`, `imagebackend.Qcow2`, `_rebase_original_qcow2_image`. */
import { createHash } from 'node:crypto';
import { constants, existsSync, statSync, truncateSync, watch } from 'node:fs';
import { mkdir, open, rename, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import type { Abortable, Clock } from '@quarry/runtime';
import { tryLock } from '@quarry/runtime/linux';
import { runToEnd } from './toolkit/processes.ts';

const LOCK_POLL_MS = 10;

/** `prefix` runs a command on the host. */
type Running = Abortable & { readonly prefix?: readonly string[] };

/** The file of an image in `_base`. Its name during the download ends with `.part`. */
export function basePathOf(instancesPath: string, id: string): string {
  return join(instancesPath, '_base', createHash('sha1').update(id).digest('hex'));
}

/** Takes the lock of a base file, and holds it until the result is disposed. The writer recognises Nova by it. */
export async function acquireLock(
  base: string,
  { clock, signal }: Abortable & { readonly clock: Clock },
): Promise<AsyncDisposable> {
  const path = join(dirname(base), '..', 'locks', `nova-${basename(base)}`);
  await mkdir(dirname(path), { recursive: true });
  await using opened = new AsyncDisposableStack();
  const file = opened.use(await open(path, 'a'));
  while (!tryLock(file.fd, 'process')) await clock.sleep(LOCK_POLL_MS, { signal });
  return opened.move();
}

/**
 * Nova empties the file of its download when the headers arrive, and the writer waits for that. curl writes to another
 * file, so this function does it when the writer has made the file write-only.
 */
export function openLikeNova(part: string): Disposable {
  const watcher = watch(dirname(part), (_, name) => {
    if (name !== basename(part)) return;
    try {
      if ((statSync(part).mode & constants.S_IRUSR) !== 0) return;
      truncateSync(part);
      watcher.close();
    } catch {
      // The writer has removed the file again.
    }
  });
  return { [Symbol.dispose]: () => watcher.close() };
}

/** Makes the raw file `base` from its download. */
export async function acceptDownload(
  base: string,
  { isQcow2 }: { readonly isQcow2: boolean },
  running: Running,
): Promise<void> {
  const part = `${base}.part`;
  const converted = `${base}.converted`;
  await runToEnd(['qemu-img', 'info', '--force-share', '--output=json', part], running);
  if (!isQcow2) return await rename(part, base);
  // Like Nova, this bypasses the page cache if the file system can.
  const convert = (cache: string): Promise<unknown> =>
    runToEnd(['qemu-img', 'convert', '-t', cache, '-O', 'raw', '-f', 'qcow2', part, converted], running);
  // Nova computes the hash during its download, so the conversion does not wait for it here.
  const hashing = runToEnd(['openssl', 'dgst', '-sha512', part], running);
  await Promise.all([convert('none').catch(() => convert('writeback')), hashing]);
  await rm(part);
  await rename(converted, base);
}

export interface NovaFiles {
  /** The image of the instance in `_base`. */
  readonly base: string;
  /** Quarry may have prepared it. */
  readonly disk: string;
  /** For a shelved instance: brings its base image into `_base`, and returns the path. */
  readonly fetchBaseImage?: (() => Promise<string>) | undefined;
}

export async function makeDisk({ base, disk, fetchBaseImage }: NovaFiles, running: Running): Promise<void> {
  if (!existsSync(disk)) await runToEnd(['qemu-img', 'create', '-f', 'qcow2', '-F', 'raw', '-b', base, disk], running);
  if (fetchBaseImage) await runToEnd(['qemu-img', 'rebase', '-F', 'raw', '-b', await fetchBaseImage(), disk], running);
}
