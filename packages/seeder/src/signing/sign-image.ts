import { chunkNeeds, imageKeyOf, minus, plainBytesOf, publicDomain, refuseViewName } from '@quarry/content';
import type { Domain, ForeignFile, ImageHash, Origin, OriginImage, PackDescriptor, PackId } from '@quarry/content';
import { fillFromSwarm, type DescribedManifest } from '@quarry/download';
import { checkImageHash, ingestImage, openSparse, removeUnnamedPacks, type SparseSource } from '@quarry/image';
import { codesOf, createKeyedSemaphore, errorCode, messageOf, type BufferPool } from '@quarry/runtime';
import { isComplete, signedManifests, signManifest, takeFromHosts } from './adopt-manifest.ts';
import { checkOffer } from './check-offer.ts';
import { mapManifest } from './map-manifest.ts';
import type { Offer, SignedImage, Signing, SigningDeps, SignOptions } from './signing-port.ts';
import { MAX_SLACK_MS, withinSlack, type Slack } from './slack.ts';

/** One call of `signImage`. */
interface Job extends Omit<SignOptions, 'signal'> {
  readonly origin: Origin;
  readonly image: OriginImage & { readonly domain: Domain };
  /** The file of the image, if the seeder serves it in place. */
  readonly file: ForeignFile | undefined;
  readonly slack: Slack;
  readonly signal: AbortSignal;
  /** Counts further bytes for `workedBytes`. */
  readonly onBytes: (bytes: number) => void;
  /** Called when the job begins to wait for the origin's limit or for a guest view, and when it stops waiting. */
  readonly onQueued: (isQueued: boolean) => void;
}

export function createSigning(deps: SigningDeps): Signing {
  const { store, viewMaker, seededImages, metrics } = deps;
  const lock = createKeyedSemaphore(1);
  let workedBytes = 0;
  let queuedJobs = 0;
  const onQueued = (isQueued: boolean): void => void (queuedJobs += isQueued ? 1 : -1);

  return {
    async signImage(origin, image, { signal = new AbortController().signal, ...options }) {
      refuseViewName(image.ref);
      const job: Job = {
        ...options,
        origin,
        image: { ...image, domain: image.domain ?? publicDomain },
        file: deps.isInPlace ? origin.fileOf?.(image) : undefined,
        slack: { leftMs: MAX_SLACK_MS, isAwaited: options.isAwaited ?? (() => false) },
        signal,
        onBytes(bytes) {
          workedBytes += bytes;
          options.onBytes?.(bytes);
        },
        onQueued,
      };
      const signed = await lock(image.ref, () => sign(deps, job), { signal });
      metrics.count('quarry_ingested_images_total', 1, { result: 'ok' });
      metrics.count('quarry_ingested_bytes_total', image.imageBytes);
      return signed;
    },
    retain(ref, manifest, image) {
      const references = [store.reference(manifest.packs), viewMaker?.keep(ref, manifest, image)];
      const entry = { ref };
      seededImages.add(entry);
      return {
        release() {
          seededImages.delete(entry);
          for (const reference of references.splice(0)) reference?.release();
        },
      };
    },
    workedBytes() {
      if (queuedJobs > 0) workedBytes += 1;
      return workedBytes;
    },
  };
}

async function sign(deps: SigningDeps, job: Job): Promise<SignedImage> {
  for await (const signed of signedManifests(deps, job.image, job)) {
    const newBytes = missingBytesOf(deps, signed);
    await job.makeRoom?.(newBytes);
    if (await adopt(deps, job, signed)) return { manifest: signed.manifest, way: 'adopted', newBytes };
  }
  for (const offer of job.offers ?? []) {
    const signed = await signOffer(deps, job, offer).catch((error: unknown) => rejectOffer(deps, job, offer, error));
    if (signed) return signed;
  }
  return await cut(deps, job);
}

/** Resolves to false if the origin has other bytes. Without a hash, only the bytes show that it is the same image. */
async function adopt(deps: SigningDeps, job: Job, signed: DescribedManifest): Promise<boolean> {
  try {
    if (!(await takeWithoutOrigin(deps, job, signed))) await mapOntoOrigin(deps, job, signed, undefined);
  } catch (error) {
    if (errorCode(error) === 'IMAGE_ORIGIN_DIFFERS') return false;
    throw error;
  }
  await job.confirm?.();
  await signManifest(deps, job.image, signed.manifest, job);
  return true;
}

/** Resolves to whether the store has all chunks of a signed manifest, without a read of the origin. */
async function takeWithoutOrigin(deps: SigningDeps, job: Job, signed: DescribedManifest): Promise<boolean> {
  if (!job.image.hash) return false;
  if (job.file) return isComplete(deps, signed.manifest);
  return await takeFromHosts(deps, job.image, signed, job);
}

/** Computes the origin's hash over the offered chunks, and signs the manifest if it is equal. */
async function signOffer(deps: SigningDeps, job: Job, offer: Offer): Promise<SignedImage | undefined> {
  const { store, clock } = deps;
  const { image, file, slack, signal } = job;
  const key = imageKeyOf(image);
  if (!key) return undefined;
  const wanted = { ...key, domain: image.domain };
  const offered = await withinSlack(clock, slack, job, (paced) => checkOffer(deps, offer, wanted, paced));
  const { manifest } = offered;
  const reference = store.reference(manifest.packs);
  try {
    const newBytes = missingBytesOf(deps, offered);
    await job.makeRoom?.(newBytes);
    if (file) await mapOntoOrigin(deps, job, offered, key.hash);
    else {
      await withinSlack(clock, slack, job, (paced) => fillFromSwarm(deps, offered, { ...paced, ref: image.ref }));
      await checkImageHash(deps, manifest, { expectedHash: key.hash, onBytes: job.onBytes, signal });
    }
    await job.confirm?.();
    await signManifest(deps, image, manifest, job);
    return { manifest, way: 'offered', newBytes };
  } finally {
    reference.release();
  }
}

/** Deletes what the offer has brought. Passes on the errors after which no other way can succeed. */
async function rejectOffer(deps: SigningDeps, job: Job, { peer }: Offer, error: unknown): Promise<undefined> {
  job.signal.throwIfAborted();
  if (!deps.hasLostRecords()) await removeUnnamedPacks(deps, job);
  if (codesOf(error).some((code) => /^(ORIGIN_|SEEDER_WITHDRAWN|SEEDER_NO_ROOM)/.test(code))) throw error;
  deps.logger.warn('offer rejected', { image: job.image.ref, peer, code: errorCode(error), reason: messageOf(error) });
  return undefined;
}

async function cut(deps: SigningDeps, job: Job): Promise<SignedImage> {
  const { image, file, signal, confirm, discardOnFailure } = job;
  const { ref, domain, imageBytes, hash: expectedHash } = image;
  await job.makeRoom?.(imageBytes);
  job.onQueued(true);
  try {
    await deps.viewMaker?.awaitOriginal(image, { signal });
  } finally {
    job.onQueued(false);
  }
  const options = { signal, discardOnFailure, ...(confirm && { confirm }) };
  const { manifest, report } = await readOrigin(deps, job, (source, pool) =>
    ingestImage(deps, { ...source, ref, domain, imageBytes, expectedHash, pool, file }, options),
  );
  return { manifest, way: 'cut', newBytes: report.newBytes };
}

function mapOntoOrigin(deps: SigningDeps, job: Job, image: DescribedManifest, expectedHash: ImageHash | undefined) {
  const { signal, file } = job;
  return readOrigin(deps, job, (source, pool) =>
    mapManifest(deps, image, source, { signal, file, expectedHash, pool }),
  );
}

/** Opens the whole image for `use`, at the job's pace. `quarry status` shows the read meanwhile. */
async function readOrigin<T>(
  { originReads, compute }: SigningDeps,
  { origin, image, signal, pace, onProgress, onBytes, onQueued, slack }: Job,
  use: (source: SparseSource, pool: BufferPool) => Promise<T>,
): Promise<T> {
  const pool = compute.blocks.openPool();
  // A caller has one read in the queue of the limit. So an awaited image waits behind one other image at most.
  const caller = slack.isAwaited() ? undefined : 'background';
  const { bytes, skipped } = await openSparse(origin, image, { signal, pool, onQueued, caller });
  const holeBytes = skipped.reduce((sum, { length }) => sum + length, 0);
  const read = { image: image.ref, doneBytes: holeBytes, totalBytes: image.imageBytes };
  async function* paced(): AsyncGenerator<Uint8Array, void, undefined> {
    for await (const buffer of bytes) {
      await pace?.(buffer.length);
      read.doneBytes += buffer.length;
      onBytes(buffer.length);
      onProgress?.(read.doneBytes);
      yield buffer;
    }
  }
  originReads.add(read);
  try {
    return await use({ bytes: paced(), skipped }, pool);
  } finally {
    originReads.delete(read);
  }
}

function missingBytesOf({ store }: SigningDeps, { manifest, descriptors }: DescribedManifest): number {
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  let bytes = 0;
  for (const [pack, needed] of chunkNeeds(manifest, descriptorOf)) {
    const present = store.present(pack);
    bytes += plainBytesOf(descriptorOf(pack), present ? minus(needed, present) : needed);
  }
  return bytes;
}
