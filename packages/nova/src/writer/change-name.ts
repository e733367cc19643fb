import { join } from 'node:path';
import { createFileNames } from '@quarry/runtime';
import { ownDirectoryIn, type NovaPaths } from './instance-files.ts';
import { badRequest, type NameChange } from './disk-writer.ts';

/** The bits of the group limit what the access control list of the directory gives to the daemon. */
const fileNames = createFileNames(0o660);
/** Each name has a suffix, so it is never that of the mount point. */
const FILE_NAME = /^\w[\w-]*(?:[.]\w+)+$/;
/** The largest content is the state of a lazy file, which has a manifest. */
const MAX_CONTENT_BYTES = 128 * 2 ** 20;

/** See `DiskWriter.changeName`. No sequence of calls makes anything but regular files in `_base/quarry`. */
export async function changeName({ baseDirectory }: NovaPaths, change: NameChange): Promise<void> {
  const { action, name, newName = '', content = [] } = change;
  const pathOf = (file: string): string => {
    if (FILE_NAME.test(file)) return join(ownDirectoryIn(baseDirectory), file);
    throw badRequest(`${JSON.stringify(file)} is not the name of a file of Quarry`);
  };
  switch (action) {
    case 'create':
    case 'remove':
      return await fileNames[action](pathOf(name));
    case 'link':
    case 'rename':
      return await fileNames[action](pathOf(name), pathOf(newName));
    case 'replace':
      return await fileNames.replace(pathOf(name), await readAll(content));
    default:
      throw badRequest(`there is no action ${JSON.stringify(action)}`);
  }
}

async function readAll(content: NonNullable<NameChange['content']>): Promise<Buffer> {
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of content) {
    bytes += part.length;
    if (bytes > MAX_CONTENT_BYTES) throw badRequest('the content is too large');
    parts.push(part);
  }
  return Buffer.concat(parts);
}
