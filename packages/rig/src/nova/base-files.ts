/** The names and locks of the files in Nova's image cache, `_base`. */
import { createHash } from 'node:crypto';
import { constants, statSync, truncateSync, watch } from 'node:fs';
import { mkdir, open } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import type { Abortable, Clock } from '@quarry/runtime';
import { tryLock } from '@quarry/runtime/linux';

const LOCK_POLL_MS = 10;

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
