import { rm } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';

/** An open file of staged data. */
export interface StagedFile {
  readonly path: string;
  readonly handle: FileHandle;
}

/** Never rejects. Files that cannot be deleted are deleted when the cache opens again. */
export async function removeStagedFile({ handle, path }: StagedFile): Promise<void> {
  await handle.close().catch(() => {}); // the content is not needed
  await rm(path, { force: true }).catch(() => {}); // the next start deletes it
}
