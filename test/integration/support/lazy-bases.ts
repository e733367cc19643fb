// Images that can become lazy base files, and access to those files.
import { lstat, readFile } from 'node:fs/promises';
import { lazySocketPath } from '@quarry/files/protocol';
import { createImageClient, NovaCompute, until, type LazyHost } from '@quarry/rig';
import { imageOfBytes, type GlanceImage } from './small-glance.ts';

export interface LazyBase {
  /** The daemon's socket for range reads. `name` identifies the file on that socket. */
  readonly socket: string;
  readonly name: string;
  /** Path at which this process can open the base file through the FUSE mount. */
  readonly path: string;
  /** Resolves to the contents of the complete file once it has replaced the symbolic link. */
  readComplete(): Promise<Buffer>;
}

/** A boot sector with one partition. Recent Nova releases reject a disk with a malformed partition table. */
export const BOOT_SECTOR: Buffer = Buffer.alloc(512);
BOOT_SECTOR.write('8020210083feffff0008000000080000', 446, 'hex');
BOOT_SECTOR.writeUInt16BE(0x55aa, 510);

/** Writes a boot sector into `bytes`, so that the image and its raw image have the same chunks. */
export function rawImageOf(bytes: Buffer): GlanceImage {
  bytes.set(BOOT_SECTOR);
  return { ...imageOfBytes(bytes, 'public'), fields: { name: 'disk', disk_format: 'raw' } };
}

/** Fetches an image into `_base` as Nova does. Rejects if the node does not create a lazy file. */
export async function openLazyBase(host: LazyHost, image: string): Promise<LazyBase> {
  const { url, process } = host.node();
  const nova = new NovaCompute(host.instances);
  const base = nova.baseFileOf(image);
  return {
    socket: lazySocketPath(process.socket),
    name: await nova.fetchLazyFile(image, createImageClient(url, 'any'), new AbortController()),
    path: host.mounts.path(base),
    async readComplete() {
      await until(async () => (await lstat(base)).isFile());
      return await readFile(base);
    },
  };
}
