/** Connects the gateway to the node, which opens, ingests and deletes images based on fresh metadata from Glance. */
import { originImageOf } from '@quarry/content';
import type { OriginReadLimiter, ImageRef, PackId, PackReference } from '@quarry/content';
import { createDownload, findManifest, findPublicRawImage, limitedBytes, openImageFile } from '@quarry/download';
import type { DownloadDeps, GlanceTokens } from '@quarry/download';
import type { Downloads } from '@quarry/download/history';
import type { GlanceImage, ImageService, Uploader } from '@quarry/gateway';
import { dataBytesOf, ingestImage, type Compute, type IngestDeps, type IngestResult } from '@quarry/image';
import { errorCode, messageOf, unlessAborted, within, type Abortable, type Logger } from '@quarry/runtime';
import { findLocalManifest } from '../images/list-images.ts';
import { recordDedup, type DedupOutcome } from '../images/record-dedup.ts';
import { createDownloadSpace, type DownloadSpaceDeps } from './download-space.ts';
import { findSnapshotBase, type SnapshotBase, type SnapshotBaseDeps } from './find-snapshot-base.ts';
import { limitUpload } from './limit-upload.ts';

interface GatewayImagesDeps
  extends Pick<SnapshotBaseDeps, 'nova' | 'findNovaHost' | 'readReplicaCapacity' | 'reportUnsignedBase'>,
    Omit<DownloadDeps, 'compute'>,
    IngestDeps,
    Omit<DownloadSpaceDeps, 'clock'> {
  readonly compute: Compute;
  readonly reads: OriginReadLimiter;
  readonly downloads: Pick<Downloads, 'begin'>;
  /** Called when a client requests an image. */
  readonly onRequested: (image: GlanceImage) => void;
  /** See `ClusterImages.noteCaller`. */
  readonly noteCaller: (ref: ImageRef, tokens: GlanceTokens) => void;
  /** Deletes an image from this host and reports the deletion to the seeders. */
  readonly forget: (image: GlanceImage) => Promise<void>;
  /** Returns a signal that is aborted while the cache is unusable. */
  readonly cacheLoss?: (() => AbortSignal) | undefined;
  /** `growHeap` and `reportUpload` are called every `INGEST_TICK_MS` while an upload is being chunked. */
  readonly growHeap: () => void;
  readonly reportUpload: (ref: ImageRef) => void;
  /** Whether this node expects to have peers but is not connected to any. */
  readonly isIsolated: () => boolean;
  /** Whether an operator has pinned or prefetched the image, in which case the cache retains its chunks anyway. */
  readonly isPinned: (ref: ImageRef) => boolean;
  /** Whether the cluster currently has a seeder. */
  readonly hasSeeder: () => boolean;
}

/** Divisor for the swarm's stall timeout. Using a third of the gateway's timeout leaves time to fall back to Glance. */
const STALLS = 3;

/**
 * Timeout for two waits during which Nova is blocked: a newly started node waiting for its first peers, and a query to
 * peers for an image's record, manifest or pack descriptors. It can be short, because the peers are queried again while
 * this node waits for a seeder.
 */
const SEARCH_MS = 1000;
const INGEST_TICK_MS = 5000;

export function createGatewayImages(deps: GatewayImagesDeps, { stallMs }: { readonly stallMs: number }): ImageService {
  const { cache, catalog, compute } = deps;
  const reads = failingOpen(deps.reads, deps.logger);
  const parts = { ...deps, reads };
  const tuning = {
    stallMs: stallMs / STALLS,
    originStallMs: stallMs,
    idleTimeoutMs: 10 * stallMs,
    searchMs: SEARCH_MS,
  };
  const download = createDownload(parts, tuning);
  const withSpace = createDownloadSpace({
    ...deps,
    // A hung cache disk blocks all file system calls. The download then bypasses the cache and needs no reservation.
    isSharedDisk: () => unlessAborted(deps.isSharedDisk(), { signal: deps.cacheLoss?.() }).catch(() => false),
  });

  return {
    open(image, { offset, length, ...options }) {
      deps.onRequested(image);
      const lengthBytes = length ?? image.imageBytes - (offset ?? 0);
      const isConverted = lengthBytes === image.imageBytes && image.diskFormat !== 'raw';
      return withSpace({ lengthBytes, isConverted }, ({ admit, signal: withdrawn }) => {
        const cacheLoss = (): AbortSignal => (withdrawn.aborted ? withdrawn : (deps.cacheLoss?.() ?? withdrawn));
        const find = async (abortOptions: Abortable) => {
          const found = await findManifest(parts, image, {
            ...abortOptions,
            searchMs: deps.isIsolated() ? SEARCH_MS : 0,
          });
          if (found) await admit(deps.isPinned(image.ref) ? 0 : dataBytesOf(found.manifest));
          return found;
        };
        return download.open(originImageOf(image), { offset, length }, { ...options, cacheLoss, find });
      });
    },
    limit: (bytes, { signal, caller }) =>
      limitedBytes(reads, { signal, caller: caller?.headers['x-auth-token'] }, () => bytes),
    async ingest(image, read, { confirm, uploader, signal }) {
      const references: PackReference[] = [];
      let cancelTick = (): void => {};
      const tick = (): void => {
        if (signal.aborted) return; // seeders must not wait for an offer from a hung ingest
        deps.growHeap();
        deps.reportUpload(image.ref);
        cancelTick = deps.clock.after(INGEST_TICK_MS, tick);
      };
      tick();
      try {
        deps.cacheLoss?.().throwIfAborted();
        // Protect the base image from eviction while the snapshot's chunks are deduplicated against it.
        const baseManifest = image.baseImage && (await findLocalManifest(catalog, image.baseImage));
        if (baseManifest) references.push(cache.reference(baseManifest.packs));
        const { ref, dedupScope, baseImage } = image;
        const findingRemotePacks =
          baseImage && deps.hasSeeder()
            ? within(deps.clock, tuning.stallMs, signal, (abortOptions) =>
                findRawImagePacks(parts, baseImage, abortOptions),
              ).catch(() => undefined) // without them, the snapshot stores its own chunks
            : undefined;
        const search = await findSnapshotBase(parts, image, uploader, { minWaitMs: tuning.stallMs, signal });
        if (search.base) references.push(cache.reference(search.base.manifest.packs));
        const remotePacks = await unlessBlocked(findingRemotePacks, uploader);
        // Start a worker thread first, or the main thread would hash the first chunks.
        await unlessAborted(compute.warmUp(), { signal });
        const pool = compute.blocks.openPool();
        // A record signed by a node is only an offer, and a seeder verifies its hash later (see `images/offers.ts`). A
        // record signed by a seeder is trusted immediately, so when the gateway runs on a seeder, compute Glance's
        // default hash here.
        const hash = deps.signer.authority && 'sha512';
        using space = deps.reserveCache?.(ref, { sparesPins: false, signal });
        const result = await ingestImage(
          space ? { ...deps, cache: limitUpload(cache, space) } : deps,
          { ref, dedupScope, bytes: read(pool), pool, hash, statedHash: confirm },
          {
            signal,
            remotePacks,
            base: search.base,
            discardOnFailure: true,
            // Skip the sync so that Nova does not wait for it. Glance holds the durable copy, which can be re-read
            // after a crash.
            isDurable: false,
          },
        );
        // The offer references the packs only after it has read the manifest. Hold them until a later read of that
        // manifest completes, so that a concurrent upload cannot evict the snapshot in between.
        references.push(cache.reference(result.manifest.packs));
        await catalog.findManifest(result.manifest.id).catch(() => {}); // the offer reports the error
        const outcome = dedupOutcomeOf(search, result);
        if (outcome) recordDedup(deps, ref, outcome);
      } finally {
        cancelTick();
        for (const reference of references) reference.release();
        await deps.stayWithinBudget(0);
      }
    },
    noteCaller: (ref, { headers }) =>
      deps.noteCaller(ref, { authToken: headers['x-auth-token'], serviceToken: headers['x-service-token'] }),
    forget: (image) => deps.forget(image),
  };
}

/** Resolves to undefined once the upload is blocked, because it would soon continue without being cached. */
function unlessBlocked<T>(lookup: Promise<T> | undefined, { overdue }: Uploader): Promise<T | undefined> {
  return Promise.race([lookup, overdue.then((cause) => (cause === 'blocked' ? undefined : lookup))]);
}

/** Returns undefined if the upload has no private base image. */
function dedupOutcomeOf({ base, reason }: SnapshotBase, { manifest, report }: IngestResult): DedupOutcome | undefined {
  if (!base) return reason === undefined ? undefined : { reason };
  if (manifest.privateBase) return { baseImage: base.key.ref, ownBytes: report.newBytes };
  return { reason: `it shares no private chunks with image ${base.key.ref}. This is expected if it is compressed` };
}

/** Caches the pack descriptors of an image's public raw image, and returns the IDs of those packs. */
async function findRawImagePacks(
  deps: DownloadDeps,
  image: ImageRef,
  abortOptions: Abortable,
): Promise<ReadonlySet<PackId> | undefined> {
  const rawImage = await findPublicRawImage(deps, image, abortOptions);
  if (!rawImage) return undefined;
  await using file = openImageFile(deps, rawImage);
  await file.describe(undefined, abortOptions);
  return new Set(rawImage.manifest.packs);
}

/**
 * Makes the Glance read limit fail open. The limit only protects Glance from load, so a failure to apply it must not
 * keep Nova from receiving its image.
 */
function failingOpen(reads: OriginReadLimiter, logger: Logger): OriginReadLimiter {
  return {
    openOriginRead: (abortOptions) =>
      reads.openOriginRead(abortOptions).catch((error: unknown) => {
        abortOptions?.signal?.throwIfAborted();
        const message = 'cannot apply the Glance read limit; reading the image without it, because Nova cannot wait';
        logger.error(message, { code: errorCode(error), message: messageOf(error) });
        return { take: async () => {}, release() {} };
      }),
  };
}
