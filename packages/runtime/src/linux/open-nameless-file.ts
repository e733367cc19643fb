import { constants } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';

const O_TMPFILE = 0o2000_0000 | constants.O_DIRECTORY;

/** Creates an unnamed file in the directory, which other programs cannot find. It is deleted when it is closed. */
export function openNamelessFile(directory: string): Promise<FileHandle> {
  return open(directory, O_TMPFILE | constants.O_RDWR, 0o600);
}
