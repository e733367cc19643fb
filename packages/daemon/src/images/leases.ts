/** A host retains a private image only while seeders keep renewing its lease. A tombstone merely speeds up deletion. */
import { asImage, digestHex, imageKeyOf, isOfImage, publicScope } from '@quarry/content';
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
 * Renews this host's leases on private images. It guarantees that:
 * - One lease covers an image, its raw image and its offers, whether pinned or not. Seeders hold leases too.
 * - An image is deleted once a seeder refuses it, or `LEASE_MS` after its last renewal, regardless of restarts.
 * - An image is never deleted while in use. Lazy files have their own pins, which protect their chunks.
 */
export class Leases {
  readonly #deps: LeasesDeps;
  readonly #options: Abortable;
  #state: LeaseState;
  /** The names of the leases that seeders have renewed since the last round finished. */
  readonly #renewed = new Set<string>();
  #rounds: Promise<void> = Promise.resolve();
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

  /** Resolves when all rounds queued so far have finished. */
  settled(): Promise<void> {
    return this.#rounds;
  }

  #enqueue(round: () => Promise<void>): void {
    this.#rounds = this.#rounds.then(round).catch((error: unknown) => {
      if (!this.#options.signal.aborted) this.#deps.logger.warn('cannot check the leases of private images', { error });
    });
  }

  async #round({ isRegular }: { readonly isRegular: boolean }): Promise<void> {
    const { trust, seeders, isInUse, isCacheFailing, save, clock, logger } = this.#deps;
    const mayMissImages = isCacheFailing();
    const images = await listPrivateImages(this.#deps, this.#options);
    if (images.size === 0 && (mayMissImages || !isRegular)) return;
    const undecided = new Set(images.values().flatMap((record) => leasedImagesOf(record, trust)));
    for (const seeder of seeders())
      await this.#request(seeder, undecided).catch((error: unknown) => {
        this.#options.signal.throwIfAborted();
        logger.debug('a seeder did not renew the leases', { peer: seeder.peer, code: errorCode(error) });
      });

    const round = { images, renewed: this.#renewed, isRegular, nowMs: clock.wallMs() };
    const { state, expired } = decideLeases(this.#state, round);
    this.#renewed.clear();
    this.#state = state;
    await save(state);
    for (const [name, record] of images)
      if (expired.has(name) && !isInUse(record.ref)) await this.#delete(record, 'expired');
  }

  /** Applies one seeder's verdicts, and removes renewed and deleted images from `undecided`. */
  async #request(seeder: SeederAddress, undecided: Set<LeasedImage>): Promise<void> {
    const { isInUse, clock } = this.#deps;
    const untilMs = clock.now() + MAX_PENDING_MS;
    const pending = new Set(undecided);
    for (let polls = 0; pending.size > 0 && clock.now() < untilMs; polls += 1) {
      for await (const [image, verdict] of requestLeases(this.#deps, seeder, [...pending], this.#options)) {
        if (verdict === 'pending' || (verdict === 'refused' && isInUse(image.key.ref))) continue;
        pending.delete(image);
        if (verdict !== 'unknown') undecided.delete(image);
        if (verdict === 'renewed') this.#renewed.add(nameOf(image.key));
        if (verdict === 'refused') await this.#delete(image.key, 'deleted');
      }
      if (pending.size > 0) await clock.sleep(backoffMs(polls, FIRST_POLL_MS, MAX_POLL_MS), this.#options);
    }
  }

  /** Only logs a failure, so that it does not block the deletion of other images. The next round retries. */
  async #delete(image: ImageContent, why: 'deleted' | 'expired'): Promise<void> {
    const { images, logger } = this.#deps;
    this.#options.signal.throwIfAborted();
    await images
      .forget(image.ref, why, isOfImage(image))
      .catch((error: unknown) => logger.error('cannot delete an image', { image: image.ref, error }));
  }
}

/** Returns the lease name for an image. It is a digest, so that the state file does not reveal any image IDs. */
function nameOf(image: ImageContent): string {
  return digestHex(Buffer.from(`${asImage(image).ref} ${image.imageBytes} ${image.hash?.value}`));
}

/**
 * Returns one record per lease, with a raw image's reference mapped to its image. Prefers a signed record to an offer.
 */
async function listPrivateImages(
  { catalog, trust }: Pick<LeasesDeps, 'catalog' | 'trust'>,
  options: Abortable,
): Promise<ReadonlyMap<string, ImageRecord>> {
  const images = new Map<string, ImageRecord>();
  for await (const record of catalog.listRecords(options)) {
    if (record.dedupScope === publicScope) continue;
    const name = nameOf(record);
    if (!images.has(name) || isTrusted(trust, record)) images.set(name, asImage(record));
  }
  return images;
}

/** Returns an empty list for an image without a hash, because no seeder can renew its lease. */
function leasedImagesOf(record: ImageRecord, trust: Trust): readonly LeasedImage[] {
  const key = imageKeyOf(record);
  const secret = isTrusted(trust, record) ? record.secret : undefined;
  return key ? [{ key, secret }] : [];
}
