import { join } from 'node:path';
import { createDirectoryOperations } from '@quarry/runtime';
import { ownDirectoryIn, type NovaPaths } from './instance-files.ts';
import { badRequest, type NameChange } from './disk-writer.ts';

/** The group bits of this mode cap the access that the directory's ACL grants to the daemon. */
const directoryOperations = createDirectoryOperations(0o660);
/** Requires a file extension, so that a name can never refer to the FUSE mount point. */
const FILE_NAME = /^\w[\w-]*(?:[.]\w+)+$/;
/** The largest legitimate content is a lazy file's state, which includes a manifest. */
const MAX_CONTENT_BYTES = 128 * 2 ** 20;

/** See `DiskWriter.changeName`. No sequence of calls can create anything other than regular files in `_base/quarry`. */
export async function changeName({ baseDirectory }: NovaPaths, change: NameChange): Promise<void> {
  const { action, name, newName = '', content = [] } = change;
  const pathOf = (file: string): string => {
    if (FILE_NAME.test(file)) return join(ownDirectoryIn(baseDirectory), file);
    throw badRequest(`${JSON.stringify(file)} is not a valid name for a Quarry file`);
  };
  switch (action) {
    case 'create':
    case 'remove':
      return await directoryOperations[action](pathOf(name));
    case 'link':
    case 'rename':
      return await directoryOperations[action](pathOf(name), pathOf(newName));
    case 'replace':
      return await directoryOperations.replace(pathOf(name), await readAll(content));
    default:
      throw badRequest(`unknown action ${JSON.stringify(action)}`);
  }
}

async function readAll(content: NonNullable<NameChange['content']>): Promise<Buffer> {
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of content) {
    bytes += part.length;
    if (bytes > MAX_CONTENT_BYTES) throw badRequest('the file content is too large');
    parts.push(part);
  }
  return Buffer.concat(parts);
}
