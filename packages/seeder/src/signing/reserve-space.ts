/** Reserves the room for the chunks that a job caches. */
import { limits } from '@quarry/content';
import { errorCode, isCodedError } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { Job, Reservation } from './signing-port.ts';

/** The cache counts the new chunks of a cut only when their pack is full. */
const PACK_BYTES = limits.maxChunksPerPack * limits.fixedChunkBytes;
/** A reservation that follows the data grows by this size, or by this part of the data. */
const GROWTH = { minBytes: 4 * 2 ** 20, part: 1 / 8 };

/** Evicts chunks for this many bytes. Resolves to false, and evicts nothing, if they cannot fit. */
export async function tryReserve(space: Reservation | undefined, bytes: number): Promise<boolean> {
  try {
    await space?.reserve(bytes, { mayEvict: true });
    return true;
  } catch (error) {
    if (errorCode(error) === 'SEEDER_NO_SPACE') return false;
    throw error;
  }
}

/** The job, whose reservation of `bytes` now shrinks with each byte that arrives. */
export function usingSpace(job: Job, bytes: number): Job {
  let leftBytes = bytes;
  const onBytes = (count: number): void => {
    leftBytes -= count;
    job.space?.shrink(leftBytes);
    job.onBytes(count);
  };
  return { ...job, onBytes };
}

/** Adapts the reservation to a cut that has read these bytes, and has found these new. */
export type FollowChunking = (cut: { readonly readBytes: number; readonly newBytes: number }) => Promise<void>;

/**
 * Reserves room for a cut that reads `dataBytes`. A read that runs out of room is wasted, so all of them must fit.
 * The exception is a raw image of the operator: it is mostly zeros, which need no room, and many hosts will use it.
 * @throws SeederError SEEDER_NO_SPACE, and so does the result
 */
export async function reserveForChunking(job: Job, dataBytes: number): Promise<FollowChunking> {
  const { space, image, minSpaceBytes = 0 } = job;
  if (!space) return async () => {};
  const demand = job.demand();
  const shrink: FollowChunking = async ({ readBytes, newBytes }) =>
    space.shrink(dataBytes - readBytes + (newBytes % PACK_BYTES));
  if (demand !== 'kept' || image.isOfUser || image.format !== 'raw') {
    await space.reserve(dataBytes, { mayEvict: demand !== 'speculative' });
    return shrink;
  }
  if (await tryReserve(space, dataBytes)) return shrink;

  let reservedUntil = Math.min(dataBytes, Math.max(minSpaceBytes, GROWTH.minBytes));
  await space.reserve(reservedUntil, { mayEvict: true });
  return async ({ newBytes }) => {
    if (newBytes < reservedUntil) return;
    const moreBytes = Math.max(GROWTH.minBytes, newBytes * GROWTH.part);
    reservedUntil = newBytes + moreBytes;
    await space.reserve((newBytes % PACK_BYTES) + moreBytes, { mayEvict: true }).catch((error: unknown) => {
      if (!isCodedError(error) || error.code !== 'SEEDER_NO_SPACE') throw error;
      // The next read begins only with twice the room, so the same full cache never causes it.
      const details = { ...error.details, minSpaceBytes: 2 * reservedUntil };
      throw new SeederError('SEEDER_NO_SPACE', error.message, { details });
    });
  };
}
