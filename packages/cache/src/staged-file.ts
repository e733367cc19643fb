import { rm } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';

/** An open staging file, which holds the data of a pack that is being built. */
export interface StagedFile {
  readonly path: string;
  readonly handle: FileHandle;
}

/**
 * Closes and deletes a staging file. Never rejects, because leftover files are deleted the next time the cache opens.
 */
export async function removeStagedFile({ handle, path }: StagedFile): Promise<void> {
  await handle.close().catch(() => {}); // the contents are no longer needed
  await rm(path, { force: true }).catch(() => {}); // the next startup deletes it
}
