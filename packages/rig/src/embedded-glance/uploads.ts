import { createHash } from 'node:crypto';
import { createWriteStream } from 'node:fs';
import { rename, rm } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { pipeline } from 'node:stream/promises';
import { activate, type ImageJson } from './image-json.ts';

/** Stores an image's data in `file`, and activates the image. */
export async function storeUpload(request: IncomingMessage, record: ImageJson, file: string): Promise<void> {
  record['status'] = 'saving';
  const hash = createHash('sha512');
  const md5 = createHash('md5');
  const part = `${file}.part`;
  let size = 0;
  request.on('data', (bytes: Buffer) => {
    hash.update(bytes);
    md5.update(bytes);
    size += bytes.length;
  });
  try {
    await pipeline(request, createWriteStream(part));
    await rename(part, file);
  } catch (error) {
    record['status'] = 'queued';
    await rm(part, { force: true });
    throw error;
  }
  activate(record, size, hash.digest('hex'));
  record['checksum'] = md5.digest('hex');
}

/** Activates an image without storing its data. The MD5 checksum is a placeholder, which saves a second hash. */
export async function hashUpload(
  data: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  record: ImageJson,
  { algorithm }: { readonly algorithm: string },
): Promise<void> {
  record['status'] = 'saving';
  const hash = createHash(algorithm);
  let size = 0;
  for await (const bytes of data) {
    hash.update(bytes);
    size += bytes.length;
  }
  const value = hash.digest('hex');
  activate(record, size, value);
  Object.assign(record, { os_hash_algo: algorithm, checksum: value.slice(0, 32) });
}
