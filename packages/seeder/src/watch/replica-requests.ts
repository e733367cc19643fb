/**
 * Fetches the chunks of a shelved snapshot for a host that will store a replica. See the `replica` kind of
 * `SignRequest`.
 */
import { isOfImage } from '@quarry/content';
import type { ImageKey, ImageRef, OriginImage } from '@quarry/content';
import { createExpiringMap, type Abortable } from '@quarry/runtime';
import { isPostponed } from '../image-stage.ts';
import type { MissHistory } from '../misses/miss-history.ts';
import type { RawImageBuilder } from '../raw-images/raw-image-port.ts';
import { wasReadInBackground, type WatchedImage } from '../watch-state.ts';
import type { SeedQueue } from './seed-queue.ts';
import type { ShowDeps, Verdict } from './show-image.ts';

interface ReplicaRequestsDeps extends Pick<ShowDeps, 'table' | 'seedService' | 'clock'> {
  readonly queue: SeedQueue;
  readonly history: Pick<MissHistory, 'isStreaming'>;
  readonly listed: ReadonlyMap<ImageRef, OriginImage>;
  readonly rawImageBuilder?: Pick<RawImageBuilder, 'isBuilding'> | undefined;
}

const WORKING: Verdict = { state: 'working', reason: '' };
const STREAMING: Verdict = { state: 'refused', reason: 'a host has just downloaded the snapshot directly from Glance' };
const ATTEMPTS = { keepMs: 600_000, maxWeight: 4096 };

/**
 * The caller must already have added the image's Glance metadata to the table. The response is `signed` once the cache
 * has all chunks. Guarantees:
 * - A read starts only within `watch.hours`, and only while the seeder is not signing anything else.
 * - These requests read an image from the Glance store at most once, unless a read is interrupted.
 * - No read starts while a host may be downloading the snapshot directly, because Nova is about to delete it.
 */
export function createReplicaRequests(
  deps: ReplicaRequestsDeps,
  { signal }: Abortable,
): (key: ImageKey) => Promise<Verdict> {
  const { table, queue, seedService, listed, rawImageBuilder, history, clock } = deps;
  /** An entry is true until the requester has been told the outcome of its attempt. */
  const attempts = createExpiringMap<ImageRef, boolean>(clock, ATTEMPTS);
  signal.addEventListener('abort', attempts.clear);

  return async (key) => {
    const { ref } = key;
    if (table.find(ref)?.stage === 'seeded' && (await seedService.keep(ref, listed.get(ref), 'replica'))) {
      attempts.set(ref, false);
      return rawImageBuilder?.isBuilding(ref) ? WORKING : { state: 'signed', reason: '' };
    }
    const image = table.find(ref);
    if (!image || !isOfImage(key)(image)) return WORKING; // Glance is queried again in a few seconds
    if (image.stage !== 'seeded' && history.isStreaming(ref)) return STREAMING;
    if (image.stage === 'queued') return queuedVerdict(image);
    const refusal = findRefusal(image, attempts.get(ref) === true);
    const canStart = !refusal && queue.mayRead() && queue.reads().length === 0;
    attempts.set(ref, canStart);
    if (!canStart) return refusal ?? WORKING;
    table.lost(ref, clock.wallMs());
    table.resume(ref, clock.wallMs());
    queue.waiters.noteReplica(ref);
    queue.start();
    return WORKING;
  };
}

/**
 * Returns the response for a queued image. Refuses the request after a failed read, because the retry backoff grows to
 * an hour and must not block the replication of other snapshots.
 */
function queuedVerdict({ attempts, reason }: WatchedImage): Verdict {
  return attempts > 0 ? { state: 'refused', reason } : WORKING;
}

function findRefusal(image: WatchedImage, wasTried: boolean): Verdict | undefined {
  const { stage, isTaken, reason } = image;
  if (wasReadInBackground(image))
    return {
      state: 'refused',
      reason: 'the seeder has already read this snapshot once in the background',
      obstacle: 'already-read',
    };
  if (!isTaken || (stage === 'skipped' && !isPostponed(image))) return { state: 'refused', reason };
  return isPostponed(image) && wasTried ? { state: 'refused', reason, obstacle: 'no-capacity' } : undefined;
}
