// Runs a disk writer and `quarry fuse`, so that a node can create lazy base files. The test process sends Nova's
// requests.
import { randomUUID } from 'node:crypto';
import { lstat, mkdir, readFile, readlink, rename } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { lazySocketPath } from '@quarry/files/protocol';
import {
  acquireLock,
  basePathOf,
  createFuseHost,
  openLikeNova,
  startWriter,
  until,
  type Cluster,
  type GatewayNode,
} from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import { imageOfBytes, type GlanceImage } from './small-glance.ts';

export interface LazyHost extends AsyncDisposable {
  /** Flags for this host's node. */
  readonly flags: readonly string[];
  /** Fetches an image into `_base` as Nova does. Rejects if the node does not create a lazy file. */
  open(node: GatewayNode, image: string): Promise<LazyBase>;
}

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

/**
 * Starts the disk writer and the FUSE server for the node called `name`, which the caller starts afterward. Requires
 * the prerequisites that `findMissingForFuse()` checks.
 */
export async function startLazyHost({ root }: Pick<Cluster, 'root'>, name: string): Promise<LazyHost> {
  const data = join(root, name);
  const instances = `${data}-instances`;
  await mkdir(data, { recursive: true, mode: 0o700 });
  await mkdir(join(instances, '_base'), { recursive: true });
  const fuse = await createFuseHost();
  const writer = await startWriter({ socket: `${data}-writer.sock`, instances, prefix: fuse.prefix });
  await fuse.startService('fuse', '--data', data, '--unshelve-instances', instances);
  return {
    flags: ['--unshelve-base-files', 'lazy', ...writer.nodeFlags],
    async open(node, image) {
      const base = basePathOf(instances, image);
      const lazyName = await fetchLink(`${node.url}/v2/images/${image}`, base);
      const readComplete = async (): Promise<Buffer> => {
        await until(async () => (await lstat(base)).isFile());
        return await readFile(base);
      };
      return { socket: lazySocketPath(node.process.socket), name: lazyName, path: fuse.path(base), readComplete };
    },
    [Symbol.asyncDispose]: () => writer.kill().finally(() => fuse.close()),
  };
}

/** Downloads an image as Nova does, and resolves to the name of the lazy file that `base` then links to. */
async function fetchLink(url: string, base: string): Promise<string> {
  const headers = { 'x-auth-token': 'any', 'x-openstack-request-id': `req-${randomUUID()}` };
  const get = async (path: string): Promise<string> => (await fetch(url + path, { headers })).text();
  const part = `${base}.part`;
  await using _lock = await acquireLock(base, { clock: systemClock, signal: new AbortController().signal });
  // Wait until the node has found the raw image. From then on, the gateway omits the hash from the image metadata.
  await until(async () => !(await get('')).includes('os_hash_value'));
  using _opening = openLikeNova(part);
  await get('/file');
  const target = await readlink(part);
  await rename(part, base);
  return basename(target);
}
