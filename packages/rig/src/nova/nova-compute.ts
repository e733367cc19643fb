/**
 * Emulates nova-compute's file handling: `images.fetch_to_raw`, `imagebackend.Qcow2` and
 * `_rebase_original_qcow2_image`.
 */
import { createHash } from 'node:crypto';
import { constants, existsSync, statSync, truncateSync, watch } from 'node:fs';
import { mkdir, open, rename, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import type { Abortable, Clock } from '@quarry/runtime';
import { tryLock } from '@quarry/runtime/linux';
import { runToEnd } from '../system/processes.ts';

const LOCK_POLL_MS = 10;

/** `prefix` is the command prefix that runs a command on the host. */
type Running = Abortable & { readonly prefix?: readonly string[] };

/** Returns the path of an image's base file in `_base`. During the download, Nova appends `.part` to it. */
export function basePathOf(instancesPath: string, id: string): string {
  return join(instancesPath, '_base', createHash('sha1').update(id).digest('hex'));
}

/**
 * Takes Nova's lock on a base file and holds it until the result is disposed. The disk writer identifies the process
 * that holds this lock as Nova.
 */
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
 * Emulates Nova opening its download file `part`. Nova truncates that file when the response headers arrive, and the
 * disk writer waits for the truncation. Because curl writes to a different file here, this function truncates `part` as
 * soon as the disk writer has made it write-only.
 */
export function openLikeNova(part: string): Disposable {
  const watcher = watch(dirname(part), (_, name) => {
    if (name !== basename(part)) return;
    try {
      if ((statSync(part).mode & constants.S_IRUSR) !== 0) return;
      truncateSync(part);
      watcher.close();
    } catch {
      // The disk writer has already removed the file.
    }
  });
  return { [Symbol.dispose]: () => watcher.close() };
}

/** Turns the downloaded `.part` file into the raw base file `base`. */
export async function acceptDownload(
  base: string,
  { isQcow2 }: { readonly isQcow2: boolean },
  running: Running,
): Promise<void> {
  const part = `${base}.part`;
  const converted = `${base}.converted`;
  await runToEnd(['qemu-img', 'info', '--force-share', '--output=json', part], running);
  if (!isQcow2) return await rename(part, base);
  // Like Nova, bypass the page cache if the file system supports it.
  const convert = (cache: string): Promise<unknown> =>
    runToEnd(['qemu-img', 'convert', '-t', cache, '-O', 'raw', '-f', 'qcow2', part, converted], running);
  // Nova hashes the image while downloading it, so hash concurrently here instead of delaying the conversion.
  const hashing = runToEnd(['openssl', 'dgst', '-sha512', part], running);
  await Promise.all([convert('none').catch(() => convert('writeback')), hashing]);
  await rm(part);
  await rename(converted, base);
}

export interface NovaFiles {
  /** Path of the instance's image in `_base`. */
  readonly base: string;
  /** Path of the instance's disk, which Quarry may have prepared already. */
  readonly disk: string;
  /** For a shelved instance, fetches its base image into `_base` and returns the path. */
  readonly fetchBaseImage?: (() => Promise<string>) | undefined;
}

export async function makeDisk({ base, disk, fetchBaseImage }: NovaFiles, running: Running): Promise<void> {
  if (!existsSync(disk)) await runToEnd(['qemu-img', 'create', '-f', 'qcow2', '-F', 'raw', '-b', base, disk], running);
  if (fetchBaseImage) await runToEnd(['qemu-img', 'rebase', '-F', 'raw', '-b', await fetchBaseImage(), disk], running);
}
