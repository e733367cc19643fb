import { rmSync } from 'node:fs';
import { mkdtemp, rm, statfs } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { formatBytes, messageOf } from '@quarry/runtime';

export interface TemporaryDirectory extends AsyncDisposable {
  /** An absolute path. */
  readonly path: string;
  /** Rejects unless this many more bytes fit. */
  reserve(bytes: number): Promise<void>;
}

/** The scan may run on a controller, so it leaves this much of the file system free for other programs. */
const SPARE_BYTES = 256 * 2 ** 20;
const ADVICE = 'Set TMPDIR to another directory';

/**
 * Creates a directory in `parent` that only this user can read. It is deleted on disposal, or if the process exits
 * first, as it does after a second Ctrl-C.
 */
export async function createTemporaryDirectory(parent: string): Promise<TemporaryDirectory> {
  const path = await mkdtemp(join(resolve(parent), 'quarry-scan-')).catch((cause: unknown) => {
    throw new Error(`cannot create temporary files in ${parent} (${messageOf(cause)}). ${ADVICE}`, { cause });
  });
  const removeNow = (): void => rmSync(path, { recursive: true, force: true });
  process.once('exit', removeNow);
  return {
    path,
    async reserve(bytes) {
      const { bavail, bsize } = await statfs(path);
      const missingBytes = bytes + SPARE_BYTES - bavail * bsize;
      if (missingBytes > 0) throw new Error(`${parent} needs ${formatBytes(missingBytes)} more free space. ${ADVICE}`);
    },
    async [Symbol.asyncDispose]() {
      await rm(path, { recursive: true, force: true });
      process.off('exit', removeNow);
    },
  };
}
