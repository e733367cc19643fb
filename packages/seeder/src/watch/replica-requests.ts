/** Gets the chunks of a shelved snapshot for a host that will keep it. See the request `copy`. */
import { isOfImage } from '@quarry/content';
import type { ImageKey, ImageRef, OriginImage } from '@quarry/content';
import { createExpiringMap, type Abortable } from '@quarry/runtime';
import type { RawImageMaker } from '../raw-images/raw-image-port.ts';
import { wasReadInBackground, type WatchedImage } from '../watch-state.ts';
import type { SeedQueue } from './seed-queue.ts';
import type { ShowDeps, Verdict } from './show-image.ts';

interface ReplicaRequestsDeps extends Pick<ShowDeps, 'table' | 'seedService' | 'clock'> {
  readonly queue: SeedQueue;
  readonly listed: ReadonlyMap<ImageRef, OriginImage>;
  readonly rawImageMaker?: Pick<RawImageMaker, 'isMaking'> | undefined;
}

const WORKING: Verdict = { state: 'working', reason: '' };
const ATTEMPTS = { keepMs: 600_000, maxWeight: 4096 };

/**
 * The caller has put Glance's record into the table. The answer is `signed` when the cache has all chunks. Laws:
 * - A read begins only while the seeder signs nothing else, and within `watch.hours`.
 * - The store sends an image at most once for these requests, unless a read breaks off.
 */
export function createReplicaRequests(
  deps: ReplicaRequestsDeps,
  { signal }: Abortable,
): (key: ImageKey) => Promise<Verdict> {
  const { table, queue, seedService, listed, rawImageMaker, clock } = deps;
  /** True while the requester does not know how its attempt has ended. */
  const attempts = createExpiringMap<ImageRef, boolean>(clock, ATTEMPTS);
  signal.addEventListener('abort', attempts.clear);

  return async (key) => {
    const { ref } = key;
    if (table.find(ref)?.stage === 'seeded' && (await seedService.keep(ref, listed.get(ref), 'replica'))) {
      attempts.set(ref, false);
      return rawImageMaker?.isMaking(ref) ? WORKING : { state: 'signed', reason: '' };
    }
    const image = table.find(ref);
    if (!image || !isOfImage(key)(image)) return WORKING; // Glance is asked again after a few seconds
    if (image.stage === 'queued') return answerQueued(image);
    const refusal = findRefusal(image, attempts.get(ref) === true);
    const mayBegin = !refusal && queue.mayRead() && queue.reads().length === 0;
    attempts.set(ref, mayBegin);
    if (!mayBegin) return refusal ?? WORKING;
    table.lost(ref, clock.wallMs());
    table.resume(ref, clock.wallMs());
    queue.waiters.noteReplica(ref);
    queue.start();
    return WORKING;
  };
}

/** The pauses after failures grow to an hour. Other snapshots must not wait for that. */
function answerQueued({ attempts, reason }: WatchedImage): Verdict {
  return attempts > 0 ? { state: 'refused', reason } : WORKING;
}

function findRefusal(image: WatchedImage, wasTried: boolean): Verdict | undefined {
  const { stage, notBeforeMs, isTaken, reason } = image;
  if (wasReadInBackground(image))
    return { state: 'refused', reason: 'it has read the snapshot unasked before', obstacle: 'already-read' };
  const isPostponed = stage === 'skipped' && notBeforeMs > 0;
  if (!isTaken || (stage === 'skipped' && !isPostponed)) return { state: 'refused', reason };
  return isPostponed && wasTried ? { state: 'refused', reason, obstacle: 'no-capacity' } : undefined;
}
