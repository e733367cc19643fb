/**
 * With `origin.inPlace`, the unchanged chunks of a snapshot are in Glance's file of its base image. Reading them there
 * would load the store once for each snapshot. So the seeder takes them from hosts, and keeps a copy if it has room.
 */
import { packBytes } from '@quarry/content';
import type { Manifest, PackId, ReadChunks } from '@quarry/content';
import { createHostReader } from './host-reads.ts';
import { tryReserve } from './room.ts';
import type { Job, SigningDeps } from './signing-port.ts';
import { createSlack } from './slack.ts';

/** After this many misses in a row, hosts are not asked for the rest of a pack. Each miss takes half a second. */
const MAX_MISSES = 3;

/** The result reads from hosts, and else from the file. That counts as a read of the origin, and obeys its limit. */
export function createForeignReader(deps: SigningDeps, job: Job): ReadChunks {
  const { store, swarm, logger } = deps;
  const { signal, image, onBytes, progress } = job;
  const fromHosts = createHostReader(deps, { signal, onBytes, slack: createSlack(image.domain), awaitsSource: false });
  const misses = new Map<PackId, number>();

  const fromFile: ReadChunks = async (...args) => {
    progress.isQueued = true;
    const read = await swarm.openOriginRead({ signal });
    try {
      const bytes = await store.readChunks(...args);
      await read.take(bytes.length, { signal });
      await job.pace?.(bytes.length);
      onBytes(bytes.length);
      return bytes;
    } finally {
      progress.isQueued = false;
      read.release();
    }
  };
  return async (pack, ...rest) => {
    const missed = misses.get(pack) ?? 0;
    if (missed >= MAX_MISSES) return await fromFile(pack, ...rest);
    try {
      const bytes = await fromHosts(pack, ...rest);
      misses.delete(pack);
      return bytes;
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('no host sends chunks of a base image, so they come from its file', { image: image.ref, error });
      misses.set(pack, missed + 1);
      return await fromFile(pack, ...rest);
    }
  };
}

/** Copies the manifest's packs that are in the origin's files into the cache, as far as it can spare the room. */
export async function copyForeignPacks(
  { store }: SigningDeps,
  job: Job,
  { packs }: Manifest,
  read: ReadChunks,
): Promise<void> {
  const { signal, room, progress } = job;
  for (const pack of packs) {
    const descriptor = store.isInForeignFile?.(pack) ? await store.findPack(pack, { signal }) : undefined;
    if (!descriptor) continue;
    const bytes = packBytes(descriptor);
    progress.leftBytes += bytes;
    const isSpare = (await room?.canSpare(bytes)) !== false;
    if (isSpare && (await tryReserve(room, bytes))) await store.copyFromForeignFile?.(pack, { read, signal });
  }
}
