/** Reserves cache space for the chunks of a signing job. */
import { limits } from '@quarry/content';
import { errorCode, isCodedError } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { Job, Reservation } from './signing-port.ts';

/** The size of a full pack. During chunking, new chunks count toward cache usage only once their pack is full. */
const PACK_BYTES = limits.maxChunksPerPack * limits.fixedChunkBytes;
/** An incremental reservation grows by `minBytes` or by this fraction of the new data, whichever is larger. */
const GROWTH = { minBytes: 4 * 2 ** 20, fraction: 1 / 8 };

/**
 * Reserves space, evicting chunks if necessary. Resolves to false, without evicting anything, if `bytes` cannot fit.
 */
export async function tryReserve(space: Reservation | undefined, bytes: number): Promise<boolean> {
  try {
    await space?.reserve(bytes, { mayEvict: true });
    return true;
  } catch (error) {
    if (errorCode(error) === 'SEEDER_NO_SPACE') return false;
    throw error;
  }
}

/** Wraps a job so that its reservation of `bytes` shrinks as data arrives. */
export function usingSpace(job: Job, bytes: number): Job {
  let leftBytes = bytes;
  const onBytes = (count: number): void => {
    leftBytes -= count;
    job.space?.shrink(leftBytes);
    job.onBytes(count);
  };
  return { ...job, onBytes };
}

/** Adjusts the reservation as chunking progresses, given the bytes read so far and how many of them were new. */
export type FollowChunking = (ingest: { readonly readBytes: number; readonly newBytes: number }) => Promise<void>;

/**
 * Reserves space for chunking `dataBytes` of an image. A read that runs out of space is wasted, so the full amount must
 * fit up front. The exception is an operator image in raw format, whose reservation can grow incrementally: such an
 * image is mostly zeros, which take no space, and many hosts will use it.
 * @throws SeederError SEEDER_NO_SPACE, which the returned callback can also throw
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
    const moreBytes = Math.max(GROWTH.minBytes, newBytes * GROWTH.fraction);
    reservedUntil = newBytes + moreBytes;
    await space.reserve((newBytes % PACK_BYTES) + moreBytes, { mayEvict: true }).catch((error: unknown) => {
      if (!isCodedError(error) || error.code !== 'SEEDER_NO_SPACE') throw error;
      // Require twice as much space before the next read starts, so that it is not retried against the same full cache.
      const details = { ...error.details, minSpaceBytes: 2 * reservedUntil };
      throw new SeederError('SEEDER_NO_SPACE', error.message, { details });
    });
  };
}
