import { publicScope, refuseRawImageName } from '@quarry/content';
import type { ImageRef, Manifest } from '@quarry/content';
import { codesOf, createKeyedSemaphore, errorCode, messageOf, setRecent } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { countMissingBytes, isComplete, signedManifests, signManifest, takeFromHosts } from './adopt-manifest.ts';
import { chunkFromOrigin, mapOntoOrigin } from './read-origin.ts';
import { createReadQueue } from './read-queue.ts';
import { usingSpace } from './reserve-space.ts';
import { signOffer } from './sign-offer.ts';
import type { Job, Offer, SignedImage, Signing, SigningDeps, SignProgress } from './signing-port.ts';
import { createWaitBudget } from './wait-budget.ts';

/** Maximum number of images in `lastStoreBytes`. */
const MAX_REMEMBERED = 1024;

export function createSigning(deps: SigningDeps): Signing {
  const { cache, rawImageBuilder, metrics } = deps;
  const lock = createKeyedSemaphore(1);
  const queue = createReadQueue(deps.clock);
  /**
   * All active jobs. Includes those waiting for an image's lock, because their downloads depend on the job that holds
   * it.
   */
  const jobs = new Set<Job>();
  const hasDownload = (ref: ImageRef): boolean =>
    jobs.values().some((job) => job.image.ref === ref && job.hasDownload?.());
  const running = new Map<ImageRef, SignProgress>();
  const lastStoreBytes = new Map<ImageRef, number>();
  let workedBytes = 0;

  return {
    running,
    lastStoreBytes,
    async signImage(origin, image, { signal = new AbortController().signal, ...options }) {
      const { ref, imageBytes, dedupScope = publicScope } = image;
      refuseRawImageName(ref);
      const progress = { leftBytes: imageBytes, storeBytes: 0, storeRequestAtMs: undefined, isQueued: false };
      const job: Job = {
        ...options,
        origin,
        image: { ...image, dedupScope },
        demand: options.demand ?? (() => 'kept'),
        budget: createWaitBudget(dedupScope, options.isAwaited),
        progress,
        signal,
        runQueued: (read) => queue(read, { kind: origin.kind, hasDownload: () => hasDownload(ref), signal }),
        onBytes(bytes) {
          workedBytes += bytes;
          progress.leftBytes = Math.max(0, progress.leftBytes - bytes);
        },
      };
      const run = (): Promise<SignedImage> => {
        running.set(ref, progress);
        return sign(deps, job).finally(() => running.delete(ref));
      };
      jobs.add(job);
      const signed = await lock(ref, run, { signal }).finally(() => jobs.delete(job));
      setRecent(lastStoreBytes, ref, progress.storeBytes, MAX_REMEMBERED);
      metrics.count('quarry_ingested_images_total', 1, { result: 'ok' });
      metrics.count('quarry_ingested_bytes_total', imageBytes);
      return signed;
    },
    retain(ref, manifest, image) {
      const references = [cache.reference(manifest.packs), rawImageBuilder?.keep(ref, manifest, image)];
      return {
        release() {
          for (const reference of references.splice(0)) reference?.release();
        },
      };
    },
    workedBytes: () => workedBytes,
  };
}

async function sign(deps: SigningDeps, job: Job): Promise<SignedImage> {
  for await (const manifest of signedManifests(deps, job.image, job)) {
    const signed = await adopt(deps, job, manifest);
    if (signed) return signed;
  }
  job.progress.isQueued = true;
  await deps.rawImageBuilder?.awaitBaseImage(job.image, job);
  job.progress.isQueued = false;
  let timeoutError: unknown;
  for (const offer of job.offers ?? []) {
    try {
      const signed = await signOffer(deps, job, offer);
      if (signed) return signed;
    } catch (error) {
      rejectOffer(deps, job, offer, error);
      if (codesOf(error).some((code) => code === 'SEEDER_OFFER_TIMEOUT' || code === 'SWARM_NO_SOURCE'))
        timeoutError = error;
    }
  }
  if (timeoutError && job.mayRetryOffers && ['speculative', 'none'].includes(job.demand()))
    throw new SeederError('SEEDER_OFFER_TIMEOUT', messageOf(timeoutError));
  return await chunkFromOrigin(deps, job);
}

/**
 * Adopts a signed manifest, or resolves to undefined if the origin's data differs from it. An image without a hash can
 * be matched only by comparing its data.
 */
async function adopt(deps: SigningDeps, job: Job, manifest: Manifest): Promise<SignedImage | undefined> {
  const needsChunks = job.demand() === 'kept' || !job.image.hash;
  const newBytes = needsChunks ? await countMissingBytes(deps, manifest, job) : 0;
  try {
    if (needsChunks) await job.space?.reserve(newBytes, { mayEvict: true });
    if (needsChunks) await getChunks(deps, usingSpace(job, newBytes), manifest);
  } catch (error) {
    if (errorCode(error) === 'IMAGE_ORIGIN_MISMATCH') return undefined;
    throw error;
  }
  await job.confirm?.();
  await signManifest(deps, job.image, manifest, job);
  return { manifest, method: 'adopted', newBytes };
}

async function getChunks(deps: SigningDeps, job: Job, manifest: Manifest): Promise<void> {
  const { image } = job;
  if (image.hash && isComplete(deps, manifest)) return;
  if (image.hash && (await takeFromHosts(deps, image, manifest, job))) return;
  await mapOntoOrigin(deps, job, manifest);
}

/** Logs a rejected offer, but rethrows errors after which no other signing method can succeed. */
function rejectOffer({ logger }: SigningDeps, job: Job, { peer }: Offer, error: unknown): void {
  job.signal.throwIfAborted();
  const code = errorCode(error);
  if (code === 'SEEDER_WITHDRAWN' || code === 'SEEDER_NO_SPACE') throw error;
  logger.warn('offer rejected', { image: job.image.ref, peer, code, reason: messageOf(error) });
}
