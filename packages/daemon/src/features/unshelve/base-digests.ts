/** Knows the digests of the original images that Nova keeps in `_base`. */
import type { BigIntStats } from 'node:fs';
import { mkdir, open, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { digestEquals, digestOf, isZero, limits } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES, isQcow2 } from '@quarry/qcow2';
import { createSingleFlight, errorCode, findHoles } from '@quarry/runtime';
import type { Clock, FileHole, Logger, Waiting } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';

export interface BaseDigestsDeps {
  readonly compute: Pick<Compute, 'blocks' | 'digests'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Nova names a finished image after the SHA-1 of its id. Unfinished files have a suffix. */
const FINISHED = /^[0-9a-f]{40}$/;
const LOOK_EVERY_MS = 10_000;
/** Smaller images are only read when they are needed. */
const MIN_LISTED_BYTES = 2 ** 20;
/** Smaller holes are read. */
const MIN_HOLE_BYTES = 2 ** 20;
/** Two readers that pause for three times as long as they work leave the disk idle half of the time. */
const IDLE_PER_READ = 3;
/** Clusters that are read to check a list. */
const SAMPLES = 16;
const DIGEST_BYTES = limits.digestBytes;

export type BaseDigests = ReturnType<typeof createBaseDigests>;

/** Keeps each list in `directory`, in a file that is named after the identity of the image file. */
export function createBaseDigests(deps: BaseDigestsDeps, { directory }: { readonly directory: string }) {
  const { clock, logger } = deps;
  const closing = new AbortController();
  const making = createSingleFlight<Uint8Array>();
  const failed = new Set<string>();
  let watching: Promise<void> = Promise.resolve();
  /** Number of callers that wait. While there are none, images are read slowly. */
  let waiting = 0;
  const isUrgent = (): boolean => waiting > 0;

  const findOrMake = (path: string, options: Waiting): Promise<Uint8Array> =>
    making.run(
      path,
      async (signal) => {
        await using file = await open(path, 'r');
        const identity = identityOf(await file.stat({ bigint: true }));
        const known = await readList(join(directory, identity));
        if (known && (await hasSamples(file, known))) return known;
        const startedMs = clock.now();
        const digests = await digestFile(deps, file, { path, isUrgent, signal });
        await writeList(directory, identity, digests);
        logger.info('computed the digests of an original image', { path, durationMs: clock.now() - startedMs });
        return digests;
      },
      options,
    );

  const reportOnce = (path: string, error: unknown): void => {
    if (closing.signal.aborted || failed.has(path)) return;
    failed.add(path);
    logger.warn('cannot read original images for prepared disks', { path, error });
  };

  const makeMissing = async (baseDirectory: string): Promise<void> => {
    const known = new Set(await readdir(directory).catch(() => []));
    const current = new Set<string>();
    for (const name of await readdir(baseDirectory)) {
      const path = join(baseDirectory, name);
      if (!FINISHED.test(name) || failed.has(path)) continue;
      try {
        const file = await stat(path, { bigint: true });
        if (file.size < MIN_LISTED_BYTES) continue;
        const identity = identityOf(file);
        current.add(identity);
        if (!known.has(identity)) await findOrMake(path, closing);
      } catch (error) {
        if (errorCode(error) !== 'ENOENT') reportOnce(path, error);
      }
    }
    for (const identity of known) if (!current.has(identity)) await rm(join(directory, identity), { force: true });
  };

  return {
    /**
     * The digests of a raw image: 32 bytes for each 64 KiB, all zero for zeros. The last cluster is padded with zeros.
     * Reads the image if there is no list of it yet.
     */
    async find(path: string, options: Waiting): Promise<Uint8Array> {
      waiting += 1;
      try {
        return await findOrMake(path, options);
      } finally {
        waiting -= 1;
      }
    },
    /** Makes the lists of all images in Nova's `_base` in the background, also of those that appear later. */
    watch(baseDirectory: string): void {
      const watch = async (): Promise<void> => {
        while (!closing.signal.aborted) {
          await makeMissing(baseDirectory).catch((error: unknown) => {
            if (errorCode(error) !== 'ENOENT') reportOnce(baseDirectory, error); // Nova makes it with the first instance
          });
          await clock.sleep(LOOK_EVERY_MS, closing).catch(() => {});
        }
      };
      watching = watch();
    },
    async close(): Promise<void> {
      closing.abort(new Error('the daemon stops'));
      await watching;
    },
  };
}

/**
 * Identifies an image file. Nova never writes into a finished image, but sets its modification time whenever the image
 * is used. So this time only counts on file systems that do not record when a file was created.
 */
function identityOf(file: BigIntStats): string {
  return `${file.dev}-${file.ino}-${file.size}-${file.birthtimeNs || file.mtimeNs}`;
}

async function digestFile(
  { compute, clock }: BaseDigestsDeps,
  file: FileHandle,
  options: { readonly path: string; readonly isUrgent: () => boolean; readonly signal: AbortSignal },
): Promise<Uint8Array> {
  const { path, isUrgent, signal } = options;
  const { size } = await file.stat();
  const digests = new Uint8Array(Math.ceil(size / CLUSTER_BYTES) * DIGEST_BYTES);
  const pool = compute.blocks.openPool();
  const holes = await findHoles(file, { signal, minBytes: MIN_HOLE_BYTES });
  const blocks = blocksBetween(holes, size, pool.bufferBytes);
  const readBlocks = async (): Promise<void> => {
    const block = pool.take();
    try {
      for (const { offset, length } of blocks) {
        signal.throwIfAborted();
        const startedMs = clock.now();
        await readBlock(file, block.subarray(0, length), offset);
        if (offset === 0 && isQcow2(block)) {
          const message = `${path} is a qcow2 file. Set force_raw_images = True in nova.conf`;
          throw new DaemonError('DAEMON_FILE_UNUSABLE', message, { details: { path } });
        }
        const clusters = Array.from({ length: length / CLUSTER_BYTES }, (_, i) =>
          block.subarray(i * CLUSTER_BYTES, (i + 1) * CLUSTER_BYTES),
        );
        digests.set(await compute.digests(clusters), (offset / CLUSTER_BYTES) * DIGEST_BYTES);
        if (!isUrgent()) await clock.sleep((clock.now() - startedMs) * IDLE_PER_READ, { signal });
      }
    } finally {
      pool.give(block);
    }
  };
  await Promise.all([readBlocks(), readBlocks()]); // one reads while the other one hashes
  return digests;
}

/** Whole clusters that are not in a hole, in blocks of at most `maxBytes`. */
function* blocksBetween(holes: readonly FileHole[], size: number, maxBytes: number): Generator<FileHole> {
  let at = 0;
  for (const hole of [...holes, { offset: size, length: 0 }]) {
    const end = Math.ceil(hole.offset / CLUSTER_BYTES) * CLUSTER_BYTES;
    for (; at < end; at += maxBytes) yield { offset: at, length: Math.min(maxBytes, end - at) };
    at = Math.floor((hole.offset + hole.length) / CLUSTER_BYTES) * CLUSTER_BYTES;
  }
}

/** Fills `bytes`, with zeros after the end of the file. */
async function readBlock(file: FileHandle, bytes: Uint8Array, offset: number): Promise<void> {
  let filled = 0;
  while (filled < bytes.length) {
    const { bytesRead } = await file.read(bytes, filled, bytes.length - filled, offset + filled);
    if (bytesRead === 0) break;
    filled += bytesRead;
  }
  bytes.fill(0, filled);
}

/** Compares some clusters with their digests: an operator may have written another image into the same file. */
async function hasSamples(file: FileHandle, digests: Uint8Array): Promise<boolean> {
  const cluster = new Uint8Array(CLUSTER_BYTES);
  for (let sample = 0; sample < SAMPLES; sample += 1) {
    const index = Math.floor((sample / SAMPLES) * (digests.length / DIGEST_BYTES));
    await readBlock(file, cluster, index * CLUSTER_BYTES);
    const digest = isZero(cluster) ? new Uint8Array(DIGEST_BYTES) : digestOf(cluster);
    if (!digestEquals(digest, digests.subarray(index * DIGEST_BYTES, (index + 1) * DIGEST_BYTES))) return false;
  }
  return true;
}

/** The last 32 bytes of a list are the digest of the others. Undefined if there is no list, or an incomplete one. */
async function readList(path: string): Promise<Uint8Array | undefined> {
  const bytes = await readFile(path).catch(() => Buffer.alloc(0));
  const digests = bytes.subarray(0, -DIGEST_BYTES);
  return digestEquals(digestOf(digests), bytes.subarray(-DIGEST_BYTES)) ? digests : undefined;
}

async function writeList(directory: string, name: string, digests: Uint8Array): Promise<void> {
  await mkdir(directory, { recursive: true, mode: 0o700 });
  await writeFile(join(directory, name), Buffer.concat([digests, digestOf(digests)]), { mode: 0o600 });
}
