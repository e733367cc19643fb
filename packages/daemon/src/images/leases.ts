/**
 * A host retains a private image only while seeders keep renewing its lease, and a public one until a seeder refuses it.
 * A tombstone merely speeds up deletion.
 */
import { asImage, digestHex, imageKeyOf, isGlanceId, isOfImage, publicScope } from '@quarry/content';
import type { ImageCatalog, ImageKey, ImageRecord, ImageRef } from '@quarry/content';
import { isTrusted, type Trust } from '@quarry/download';
import { backoffMs, errorCode } from '@quarry/runtime';
import type { Abortable, Logger } from '@quarry/runtime';
import { decideLeases, type LeaseState } from './decide-leases.ts';
import type { ImageLifecycle } from './image-lifecycle.ts';
import { requestLeases, type LeaseCallsDeps, type LeasedImage, type SeederAddress } from './lease-calls.ts';

export interface LeasesDeps extends LeaseCallsDeps {
  readonly catalog: Pick<ImageCatalog, 'listRecords'>;
  readonly trust: Trust;
  readonly images: Pick<ImageLifecycle, 'forget'>;
  /** All known seeders, whether or not they are connected, in the order in which they are consulted. */
  readonly seeders: () => readonly SeederAddress[];
  /** Whether Nova or an operator is currently downloading the image. */
  readonly isInUse: (ref: ImageRef) => boolean;
  /** Whether the cache is failing, in which case its catalog can appear empty although the images are still on disk. */
  readonly isCacheFailing: () => boolean;
  /** Persists the lease state. Never rejects. */
  readonly save: (state: LeaseState) => Promise<void>;
  readonly logger: Logger;
}

type ImageContent = Pick<ImageRecord, 'ref' | 'imageBytes' | 'hash'>;

const ROUND_MS = 600_000;
/** The delay between polls for pending verdicts doubles from `FIRST_POLL_MS` up to `MAX_POLL_MS`. */
const FIRST_POLL_MS = 250;
const MAX_POLL_MS = 10_000;
/** After this long, images that are still pending are referred to the next seeder. */
const MAX_PENDING_MS = 240_000;

/**
 * Renews this host's leases. It guarantees that:
 * - One lease covers an image, its raw image and its offers, whether pinned or not. Seeders hold leases too.
 * - A private image is deleted once a seeder refuses it, or `LEASE_MS` after its last renewal, regardless of restarts.
 * - A private image is never deleted while in use. Lazy files have their own pins, which protect their chunks.
 * - A public image's lease never expires, so hosts keep sharing it during any outage of the seeders. A refusal deletes
 *   only its public records, and does so immediately, because a running download holds on to its chunks.
 */
export class Leases {
  readonly #deps: LeasesDeps;
  readonly #options: Abortable;
  #state: LeaseState;
  /** The names of the leases that seeders have renewed since the last round finished. */
  readonly #renewed = new Set<string>();
  #rounds: Promise<void> = Promise.resolve();
  /** The names of the public images that await their first verdict since startup. Undefined until they are listed. */
  #unconfirmed: Set<string> | undefined;
  #hasExtraRound = false;
  #cancelTimer = (): void => {};

  /** `saved` is undefined on the first start. Aborting `signal` stops the renewal rounds. */
  constructor(deps: LeasesDeps, saved: LeaseState | undefined, { signal }: Abortable) {
    this.#deps = deps;
    this.#options = { signal };
    this.#state = saved ?? { version: 1, checkedAtMs: deps.clock.wallMs(), leases: {} };
    signal.addEventListener('abort', () => this.#cancelTimer());
  }

  /** Runs a renewal round now, and then every ten minutes. */
  start(): void {
    this.#enqueue(async () => {
      try {
        await this.#round({ isRegular: true });
      } finally {
        this.#unconfirmed = new Set();
        if (!this.#options.signal.aborted) this.#cancelTimer = this.#deps.clock.after(ROUND_MS, () => this.start());
      }
    });
  }

  /**
   * Runs an extra renewal round. Call this after connecting to a seeder, because the host may have missed tombstones.
   */
  renewNow(): void {
    if (this.#hasExtraRound) return;
    this.#hasExtraRound = true;
    this.#enqueue(() => {
      this.#hasExtraRound = false;
      return this.#round({ isRegular: false });
    });
  }

  /** Renews the lease for an offer that a seeder is processing. */
  noteAccepted(key: ImageKey): void {
    this.#renewed.add(nameOf(key));
  }

  /**
   * Whether the record is public, and this host has not yet tried the seeders since it started. The image may have been
   * withdrawn while the host was off.
   */
  isUnconfirmed(record: ImageRecord): boolean {
    return isPublicLease(record) && (this.#unconfirmed?.has(nameOf(record)) ?? true);
  }

  /** Resolves when all rounds queued so far have finished. */
  settled(): Promise<void> {
    return this.#rounds;
  }

  #enqueue(round: () => Promise<void>): void {
    this.#rounds = this.#rounds.then(round).catch((error: unknown) => {
      if (!this.#options.signal.aborted) this.#deps.logger.warn('cannot check the leases of images', { error });
    });
  }

  async #round({ isRegular }: { readonly isRegular: boolean }): Promise<void> {
    const { trust, seeders, isInUse, isCacheFailing, save, clock, logger } = this.#deps;
    const mayMissImages = isCacheFailing();
    const { images, publicImages } = await listImages(this.#deps, this.#options);
    this.#unconfirmed ??= new Set(publicImages.keys());
    const records = [...publicImages.values(), ...images.values()];
    const undecided = new Set(records.flatMap((record) => leasedImagesOf(record, trust)));
    const purged = new Set<LeasedImage>();
    for (const seeder of seeders())
      await this.#request(seeder, undecided, purged).catch((error: unknown) => {
        this.#options.signal.throwIfAborted();
        logger.debug('a seeder did not renew the leases', { peer: seeder.peer, code: errorCode(error) });
      });
    for (const { key } of purged.intersection(undecided)) if (!isInUse(key.ref)) await this.#delete(key, 'purged');
    if (images.size === 0 && (mayMissImages || !isRegular)) return;

    const round = { images, renewed: this.#renewed, isRegular, nowMs: clock.wallMs() };
    const { state, expired } = decideLeases(this.#state, round);
    this.#renewed.clear();
    this.#state = state;
    await save(state);
    for (const [name, record] of images)
      if (expired.has(name) && !isInUse(record.ref)) await this.#delete(record, 'expired');
  }

  /** Applies one seeder's verdicts, removes renewed and deleted images from `undecided`, and adds to `purged`. */
  async #request(seeder: SeederAddress, undecided: Set<LeasedImage>, purged: Set<LeasedImage>): Promise<void> {
    const { isInUse, clock } = this.#deps;
    const untilMs = clock.now() + MAX_PENDING_MS;
    const pending = new Set(undecided);
    for (let polls = 0; pending.size > 0 && clock.now() < untilMs; polls += 1) {
      for await (const [image, verdict] of requestLeases(this.#deps, seeder, [...pending], this.#options)) {
        const { key, publicRecord } = image;
        if (verdict === 'pending' || (verdict === 'refused' && !publicRecord && isInUse(key.ref))) continue;
        pending.delete(image);
        if (verdict === 'purged') purged.add(image);
        if (verdict === 'purged' || verdict === 'unknown') continue;
        undecided.delete(image);
        if (verdict === 'refused') await this.#delete(key, 'deleted', publicRecord && isPublicLease);
        if (publicRecord) this.#unconfirmed?.delete(nameOf(key));
        else if (verdict === 'renewed') this.#renewed.add(nameOf(key));
      }
      if (pending.size > 0) await clock.sleep(backoffMs(polls, FIRST_POLL_MS, MAX_POLL_MS), this.#options);
    }
  }

  /** Only logs a failure, so that it does not block the deletion of other images. The next round retries. */
  async #delete(
    image: ImageContent,
    why: 'deleted' | 'expired' | 'purged',
    which: (record: ImageRecord) => boolean = () => true,
  ): Promise<void> {
    const { images, logger } = this.#deps;
    this.#options.signal.throwIfAborted();
    await images
      .forget(image.ref, why, (record) => isOfImage(image)(record) && which(record))
      .catch((error: unknown) => logger.error('cannot delete an image', { image: image.ref, error }));
  }
}

/** Returns the lease name for an image. It is a digest, so that the state file does not reveal any image IDs. */
function nameOf(image: ImageContent): string {
  return digestHex(Buffer.from(`${asImage(image).ref} ${image.imageBytes} ${image.hash?.value}`));
}

/** Seeded files are public too, but have no lease. */
function isPublicLease(record: ImageRecord): boolean {
  return record.dedupScope === publicScope && record.hash !== undefined && isGlanceId(asImage(record).ref);
}

/**
 * Returns one record per lease. For a private image, a raw image's reference is mapped to its image, and a signed record
 * is preferred to an offer. For a public image, it is the latest signed record.
 */
async function listImages(
  { catalog, trust }: Pick<LeasesDeps, 'catalog' | 'trust'>,
  options: Abortable,
): Promise<Record<'images' | 'publicImages', ReadonlyMap<string, ImageRecord>>> {
  const images = new Map<string, ImageRecord>();
  const publicImages = new Map<string, ImageRecord>();
  for await (const record of catalog.listRecords(options)) {
    const name = nameOf(record);
    const isSigned = isTrusted(trust, record);
    const isLatest = record.publishedAtMs > (publicImages.get(name)?.publishedAtMs ?? -1);
    if (isPublicLease(record) && isSigned && isLatest) publicImages.set(name, record);
    if (record.dedupScope !== publicScope && (isSigned || !images.has(name))) images.set(name, asImage(record));
  }
  return { images, publicImages };
}

/** Returns an empty list for an image without a hash, because no seeder can renew its lease. */
function leasedImagesOf(record: ImageRecord, trust: Trust): readonly LeasedImage[] {
  const key = imageKeyOf(asImage(record));
  if (key && record.dedupScope === publicScope) return [{ key, secret: undefined, publicRecord: record }];
  const secret = isTrusted(trust, record) ? record.secret : undefined;
  return key ? [{ key, secret }] : [];
}
