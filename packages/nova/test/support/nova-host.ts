import { spawn } from 'node:child_process';
import { createHash, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { chmod, mkdir, mkdtemp, open, readdir, rm, writeFile } from 'node:fs/promises';
import { hostname, tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { createCompute } from '@quarry/image/compute';
import { encodeDisk } from '@quarry/qcow2';
import { silentLogger, systemClock, type FileRange } from '@quarry/runtime';
import type { NovaInstance } from '../../src/nova-api.ts';
import type { WriterDeps } from '../../src/writer/open-disk-writer.ts';
import type { NewDisk, Placement } from '../../src/writer/disk-writer.ts';
import type { DiskFileDeps } from '../../src/writer/write-disk.ts';
import { parseNovaConfig } from '../../src/writer/nova-config.ts';
import type { NovaConfig } from '../../src/writer/nova-config.ts';

export const snapshot = '11111111-2222-4333-8444-555555555555';
export const baseImage = '66666666-7777-4888-9999-aaaaaaaaaaaa';
export const instance = 'bbbbbbbb-cccc-4ddd-8eee-ffffffffffff';
export const request = 'req-nova';

export const unshelving: NovaInstance = {
  vmState: 'shelved_offloaded',
  taskState: 'spawning',
  image: snapshot,
  flavorGiB: 1,
  project: 'alpha',
  hostId: createHash('sha224').update(`alpha${hostname()}`).digest('hex'),
};

/**
 * Disk writer dependencies with a fake Nova API, which reports every instance as being unshelved from `snapshot` on
 * this host.
 */
export const writerDeps: WriterDeps = {
  clock: systemClock,
  logger: silentLogger,
  api: { show: async () => unshelving, check: async () => {} },
};

/** Acquires a lock the way oslo.concurrency does, and holds it until stdin is closed. */
const LOCK =
  'import fcntl, sys; f = open(sys.argv[1], "a"); fcntl.lockf(f, fcntl.LOCK_EX); print(flush=True); sys.stdin.read()';

/** A simulated nova-compute directory tree in a temporary directory. */
export interface NovaHost {
  readonly nova: NovaConfig;
  readonly disk: string;
  /** Returns the path of an image's base file in `_base`. */
  base(image: string): string;
  /** Simulates Nova starting to create the instance's disk. */
  spawn(format?: string): Promise<void>;
  /** Acquires Nova's lock on a base file in another process. Resolves to a function that stops that process. */
  lock(image: string): Promise<() => Promise<void>>;
  /** Opens and truncates the download file, as Nova does when it receives the response headers. */
  download(): Promise<void>;
  /** Lists all files except lock files and the daemon's files, relative to `instances_path`. */
  files(): Promise<readonly string[]>;
  remove(): Promise<void>;
}

export async function createNovaHost(parent = tmpdir()): Promise<NovaHost> {
  const instancesPath = await mkdtemp(join(parent, 'quarry-nova-'));
  const nova = { ...parseNovaConfig([`[DEFAULT]\ninstances_path = ${instancesPath}`]), unreadable: [] };
  const directory = join(instancesPath, instance);
  const disk = join(directory, 'disk');
  const base = (image: string): string => join(nova.baseDirectory, createHash('sha1').update(image).digest('hex'));
  await mkdir(nova.baseDirectory);
  const unlocks: (() => Promise<void>)[] = [];
  return {
    nova,
    disk,
    base,
    async spawn(format = 'qcow2') {
      await mkdir(directory, { recursive: true });
      await writeFile(join(directory, 'disk.info'), `${JSON.stringify({ [disk]: format })}\n`);
    },
    async lock(image) {
      await mkdir(join(instancesPath, 'locks'), { recursive: true });
      const child = spawn('python3', ['-Sc', LOCK, join(instancesPath, 'locks', `nova-${basename(base(image))}`)]);
      const ended = once(child, 'exit');
      const unlock = async (): Promise<void> => void (child.stdin.end() && (await ended));
      unlocks.push(unlock);
      await once(child.stdout, 'data');
      return unlock;
    },
    download: () => writeFile(`${base(snapshot)}.part`, ''),
    async files() {
      const entries = await readdir(instancesPath, { recursive: true, withFileTypes: true });
      return entries
        .filter((entry) => !entry.isDirectory())
        .map((entry) => join(entry.parentPath, entry.name).slice(instancesPath.length + 1))
        .filter((path) => !/^(locks|_base\/quarry)\//.test(path))
        .toSorted();
    },
    async remove() {
      await Promise.all(unlocks.map((unlock) => unlock()));
      await rm(instancesPath, { recursive: true, force: true });
    },
  };
}

const CLUSTER = 65536;

export const diskFileDeps: DiskFileDeps = { compute: createCompute({ maxThreads: 0 }), logger: silentLogger };

/** Returns a qcow2 file whose disk starts with `raw`. The length of `raw` must be a multiple of 64 KiB. */
export function qcow2Of(raw: Buffer): Buffer {
  return Buffer.concat([...encodeDisk({ virtualBytes: raw.length, data: allClustersOf(raw) }).head, raw]);
}

function allClustersOf(raw: Buffer): Uint32Array<ArrayBuffer> {
  return Uint32Array.from({ length: Math.ceil(raw.length / CLUSTER) }, (_, i) => i);
}

/** Returns a disk that contains all of `raw` and has no backing file. */
export function flatDiskOf(raw: Buffer): NewDisk {
  const select = (clusters: Uint32Array): Buffer[] =>
    Array.from(clusters, (cluster) => raw.subarray(cluster * CLUSTER, (cluster + 1) * CLUSTER));
  return {
    instance,
    baseImage: undefined,
    data: allClustersOf(raw),
    zeroed: new Uint32Array(),
    batches: batchesOf(raw),
    digestsOf: (clusters) => diskFileDeps.compute.digests(select(clusters)),
    reread: (clusters) => batchesOf(Buffer.concat(select(clusters))),
  };
}

/**
 * Yields the bytes in batches of three clusters. Each batch is stored in its own unlinked file, at an offset of three
 * bytes.
 */
export async function* batchesOf(bytes: Uint8Array): AsyncGenerator<FileRange[]> {
  for (let at = 0; at < bytes.length; at += 3 * CLUSTER) {
    const part = bytes.subarray(at, at + 3 * CLUSTER);
    const path = join(tmpdir(), `quarry-batch-${randomUUID()}`);
    await writeFile(path, [Buffer.from('abc'), part]);
    await using file = await open(path);
    await rm(path);
    yield [{ fd: file.fd, position: 3, length: part.length }];
  }
}

/**
 * Writes the snapshot's complete base file as the daemon would, and returns the `Placement` for that file and its disk.
 */
export async function placementOf({ baseDirectory }: NovaConfig, raw: Buffer, name = 'a.taken'): Promise<Placement> {
  const path = join(baseDirectory, 'quarry', name);
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, raw);
  await chmod(path, 0o644);
  return { image: snapshot, request, name, isLazy: false, rawBytes: raw.length, disk: flatDiskOf(raw) };
}
