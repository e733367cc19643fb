/** Looks up and deletes images. */
import { asImage, imageKeyOf, imageRef, possibleRawImageRef, publicScope } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, Manifest, Origin, PackId, PackCache } from '@quarry/content';
import type { TombstoneKind } from '@quarry/content';
import { usableRecords, type Trust } from '@quarry/download';
import { removeImage, removeOrphanedPacks } from '@quarry/image';
import type { PinService } from '@quarry/pins';
import { createSemaphore } from '@quarry/runtime';
import type { Abortable, Clock, Logger, AbortOptions } from '@quarry/runtime';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { DaemonError } from '../common/daemon-error.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { LEASE_MS } from './decide-leases.ts';
import type { PublicHistory } from './public-history.ts';

export interface ImageLifecycleDeps {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  /**
   * Whether image records were lost with the cache index. If so, packs that belong to no known image are retained,
   * because later downloads can reuse them.
   */
  readonly hasLostRecords: () => boolean;
  readonly swarm: Pick<QuarrySwarm, 'findRecords' | 'findManifest' | 'publishTombstone'>;
  readonly trust: Trust;
  readonly pins: Pick<PinService, 'endWith'>;
  /** Access to Glance with this node's own token. */
  readonly glance: Pick<Origin, 'describe'> | undefined;
  /** Set only on a seeder. See `createRetiredPacks`. */
  readonly findObsolete?: ((packs: readonly PackId[], options: Abortable) => Promise<readonly PackId[]>) | undefined;
  /** Set only on a seeder. Receives the records that are about to be deleted, except in a purge. */
  readonly history?: PublicHistory | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly metrics: Metrics;
}

/** Why an image is deleted from this host. Used as a metric label. */
type ForgetReason = 'deleted' | 'purged' | 'expired' | 'swept';

export interface ImageLifecycle {
  /**
   * Deletes an image and its raw image from this host, along with the packs that no other image uses. A raw image
   * reference deletes only the raw image. Public packs whose chunks are stored in Nova's base files stay in the cache
   * unless a public image is purged. Resolves to the number of packs and bytes freed.
   */
  forget(
    ref: ImageRef,
    why: ForgetReason,
    /** Selects the records to delete. Defaults to all. */
    which?: (record: ImageRecord) => boolean,
  ): Promise<{ readonly packs: number; readonly bytes: number }>;
  /**
   * If this host is a seeder, tells every member to delete an image. An image without a hash has no key, so no
   * tombstone can be published for it.
   */
  publishTombstone(image: Parameters<typeof imageKeyOf>[0], kind?: TombstoneKind): Promise<void>;
  /** Finds an image's signed manifest, first locally and then on other members. */
  find(
    image: string,
    abortOptions: AbortOptions,
  ): Promise<{ readonly record: ImageRecord; readonly manifest: Manifest }>;
  /** Whether this seeder has deleted public records of the image. */
  isRetired(ref: ImageRef): boolean;
  /** Starts the periodic sweep that deletes orphaned chunks. */
  start(): void;
  close(): Promise<void>;
}

const SWEEP_EVERY_MS = 600_000;

export function createImageLifecycle(deps: ImageLifecycleDeps): ImageLifecycle {
  const { cache, catalog, swarm, pins, logger, metrics } = deps;
  const closing = new AbortController();

  /** Deletions are serialized, because two concurrent deletions would each retain the packs that their images share. */
  const deleting = createSemaphore(1);
  const forget: ImageLifecycle['forget'] = (...image) => deleting.run(() => forgetNow(...image));
  const forgetNow: ImageLifecycle['forget'] = async (ref, why, which = () => true) => {
    const { ref: image } = asImage({ ref });
    const rawImageRef = possibleRawImageRef(image);
    const records = [
      ...(await catalog.findRecords(image)),
      ...(rawImageRef ? await catalog.findRecords(rawImageRef) : []),
    ];
    const shouldDelete = (record: ImageRecord): boolean => (ref === image || record.ref === ref) && which(record);
    const deleted = records.filter(shouldDelete);
    if (deleted.length === 0) return { packs: 0, bytes: 0 };
    if (why !== 'purged') await deps.history?.retire(image, deleted);
    const isWholeImage = deleted.length === records.length;
    await pins.endWith(deleted, { isWholeImage });
    const keepsPublic = why !== 'purged' || deleted.every(({ dedupScope }) => dedupScope !== publicScope);
    let packs = 0;
    let bytes = 0;
    // Check both references, because a pin may have cached the raw image since the records were read.
    for (const one of rawImageRef ? [image, rawImageRef] : [image]) {
      const removed = await removeImage({ cache, catalog }, one, { which: shouldDelete, keepsPublic });
      packs += removed.packs.length;
      bytes += removed.bytes;
    }
    metrics.count('quarry_images_deleted_total', 1, { reason: why });
    logger.info('image deleted from the cache', { image: ref, why, packs, bytes });
    return { packs, bytes };
  };
  const publishTombstone: ImageLifecycle['publishTombstone'] = async (image, options) => {
    const key = imageKeyOf(asImage(image));
    if (key) await swarm.publishTombstone(key, options);
  };
  const sweeps = createSweeps(deps, closing);

  return {
    forget,
    publishTombstone,
    async find(image, { signal }) {
      const ref = imageRef(image);
      const here = usableRecords(await catalog.findRecords(ref, { signal }), deps.trust, { ref });
      // A private image can only be looked up by its size and hash, so ask Glance for them.
      const logMiss = (error: unknown): undefined => {
        logger.debug('cannot read the image metadata from Glance', { image, error });
      };
      const described = here.length > 0 ? undefined : await deps.glance?.describe(ref, { signal }).catch(logMiss);
      const records =
        here.length > 0 ? here : await swarm.findRecords(ref, { signal, ...described, dedupScope: undefined });
      for (const record of usableRecords(records, deps.trust, { ref })) {
        const manifest =
          (await catalog.findManifest(record.manifest, { signal })) ??
          (await swarm.findManifest(record.manifest, { signal }));
        if (manifest) return { record, manifest };
      }
      throw new DaemonError(
        'DAEMON_IMAGE_NOT_FOUND',
        `no host has the image ${JSON.stringify(image)}. If the image is new, wait until "quarry watch" shows that a seeder has read it. If it is private, run the command on a host that has it`,
        { details: { image } },
      );
    },
    isRetired: (ref) => deps.history?.isRetired(ref) ?? false,
    start: () => sweeps.start(),
    async close() {
      closing.abort(new Error('the daemon is stopping'));
      await sweeps.close();
    },
  };
}

/** Periodically deletes orphaned chunks, which belong to no image. */
function createSweeps(deps: ImageLifecycleDeps, { signal }: Abortable) {
  const { clock, logger } = deps;
  let cancel = (): void => {};
  let running: Promise<void> = Promise.resolve();
  let lostAtMs: number | undefined;

  /**
   * Whether to postpone the sweep because image records were lost. Chunks without a record cannot have their lease
   * renewed, so they are retained for one lease period.
   */
  const awaitsLostRecords = (): boolean => {
    if (!deps.hasLostRecords()) return false;
    lostAtMs ??= clock.wallMs();
    return clock.wallMs() - lostAtMs < LEASE_MS;
  };
  const sweep = async (): Promise<void> => {
    try {
      if (awaitsLostRecords()) return;
      const findObsolete = async (packs: readonly PackId[]) => (await deps.findObsolete?.(packs, { signal })) ?? [];
      const { evictedPacks: packs, evictedBytes: bytes } = await removeOrphanedPacks(deps, { findObsolete, signal });
      if (packs > 0) logger.info('deleted orphaned chunks', { packs, bytes });
    } catch (error) {
      if (!signal.aborted) logger.error('the periodic sweep for orphaned chunks failed', { error });
    } finally {
      sweepLater();
    }
  };
  const sweepLater = (): void => {
    if (signal.aborted) return;
    cancel = clock.after(SWEEP_EVERY_MS, () => {
      running = sweep();
    });
  };

  return {
    start: sweepLater,
    async close(): Promise<void> {
      cancel();
      await running;
    },
  };
}
