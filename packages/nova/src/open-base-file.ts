import { constants } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { baseFilesOf } from './writer/instance-files.ts';

/**
 * Opens Nova's base file of an image for reading. Returns undefined if the file is missing or this process cannot read
 * it. A symlink to a lazy file is not followed, because reading that file would fetch its chunks.
 */
export async function openBaseFile(instancesPath: string, image: string): Promise<FileHandle | undefined> {
  try {
    return await open(
      baseFilesOf({ baseDirectory: join(instancesPath, '_base') }, image).base,
      constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK,
    );
  } catch {
    return undefined; // the caller falls back to other sources
  }
}
