/** A host keeps a private image only while seeders renew its lease. A tombstone only makes a deletion quicker. */
import { asImage, digestHex, imageKeyOf, isOfImage, publicScope } from '@quarry/content';
import type { ImageCatalog, ImageKey, ImageRecord, ImageRef } from '@quarry/content';
import { isTrusted, type Trust } from '@quarry/download';
import { errorCode } from '@quarry/runtime';
import type { Abortable, Logger } from '@quarry/runtime';
import { decideLeases, type LeaseState } from './decide-leases.ts';
import type { ImageLifecycle } from './image-lifecycle.ts';
import { requestLeases, type LeaseCallsDeps, type LeasedImage, type SeederAddress } from './lease-calls.ts';

export interface LeasesDeps extends LeaseCallsDeps {
  readonly catalog: Pick<ImageCatalog, 'listRecords'>;
  readonly trust: Trust;
  readonly images: Pick<ImageLifecycle, 'forget'>;
  /** All known seeders, connected or not, in the order in which they decide. */
  readonly seeders: () => readonly SeederAddress[];
  /** Whether Nova or an operator is receiving the image. */
  readonly isInUse: (ref: ImageRef) => boolean;
  /** The catalog of a failing cache can be empty, although the images are still on the disk. */
  readonly isCacheFailing: () => boolean;
  /** Never rejects. */
  readonly save: (state: LeaseState) => Promise<void>;
  readonly logger: Logger;
}

type ImageContent = Pick<ImageRecord, 'ref' | 'imageBytes' | 'hash'>;

const ROUND_MS = 600_000;
/** The pause between two requests for pending verdicts doubles from the first time to the second. */
const FIRST_POLL_MS = 250;
const MAX_POLL_MS = 10_000;
/** Time after which the next seeder decides about the pending images. */
const MAX_PENDING_MS = 240_000;

/**
 * Laws:
 * - One lease covers an image with its raw image and its offers, pinned or not. Seeders have leases, too.
 * - An image goes as soon as a seeder refuses it, and `LEASE_MS` after its last renewal. A restart changes neither.
 * - An image stays while it is in use. Lazy files have their own pins, which keep their chunks.
 */
export class Leases {
  readonly #deps: LeasesDeps;
  readonly #options: Abortable;
  #state: LeaseState;
  /** The names of the leases that seeders have renewed since the last round ended. */
  readonly #renewed = new Set<string>();
  #rounds: Promise<void> = Promise.resolve();
  #hasExtraRound = false;
  #cancelTimer = (): void => {};

  /** `saved` is undefined at the first start. `signal` ends the rounds. */
  constructor(deps: LeasesDeps, saved: LeaseState | undefined, { signal }: Abortable) {
    this.#deps = deps;
    this.#options = { signal };
    this.#state = saved ?? { version: 1, checkedAtMs: deps.clock.wallMs(), leases: {} };
    signal.addEventListener('abort', () => this.#cancelTimer());
  }

  /** Runs a round now, and then every ten minutes. */
  start(): void {
    this.#enqueue(async () => {
      try {
        await this.#round({ isRegular: true });
      } finally {
        if (!this.#options.signal.aborted) this.#cancelTimer = this.#deps.clock.after(ROUND_MS, () => this.start());
      }
    });
  }

  /** Runs an extra round. Call it after a new connection to a seeder, because the host may have missed tombstones. */
  renewNow(): void {
    if (this.#hasExtraRound) return;
    this.#hasExtraRound = true;
    this.#enqueue(() => {
      this.#hasExtraRound = false;
      return this.#round({ isRegular: false });
    });
  }

  /** Renews the lease of an offer on which a seeder works. */
  noteAccepted(key: ImageKey): void {
    this.#renewed.add(nameOf(key));
  }

  /** Resolves when the rounds that have begun are over. */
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

  /** Applies the verdicts of one seeder, and removes the renewed and the deleted images from `undecided`. */
  async #request(seeder: SeederAddress, undecided: Set<LeasedImage>): Promise<void> {
    const { isInUse, clock } = this.#deps;
    const untilMs = clock.now() + MAX_PENDING_MS;
    const pending = new Set(undecided);
    let pauseMs = FIRST_POLL_MS;
    while (pending.size > 0 && clock.now() < untilMs) {
      for await (const [image, verdict] of requestLeases(this.#deps, seeder, [...pending], this.#options)) {
        if (verdict === 'pending' || (verdict === 'refused' && isInUse(image.key.ref))) continue;
        pending.delete(image);
        if (verdict !== 'unknown') undecided.delete(image);
        if (verdict === 'renewed') this.#renewed.add(nameOf(image.key));
        if (verdict === 'refused') await this.#delete(image.key, 'deleted');
      }
      if (pending.size > 0) await clock.sleep(pauseMs, this.#options);
      pauseMs = Math.min(MAX_POLL_MS, 2 * pauseMs);
    }
  }

  /** One image that cannot be deleted must not keep the others. The next round tries again. */
  async #delete(image: ImageContent, why: 'deleted' | 'expired'): Promise<void> {
    const { images, logger } = this.#deps;
    this.#options.signal.throwIfAborted();
    await images
      .forget(image.ref, why, isOfImage(image))
      .catch((error: unknown) => logger.error('could not delete an image', { image: image.ref, error }));
  }
}

/** A digest, so that the saved file names no image. */
function nameOf(image: ImageContent): string {
  return digestHex(Buffer.from(`${asImage(image).ref} ${image.imageBytes} ${image.hash?.value}`));
}

/** One record for each lease, with the reference of its image. A signed record comes before an offer. */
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

/** Empty for an image without a hash, which no seeder can renew. */
function leasedImagesOf(record: ImageRecord, trust: Trust): readonly LeasedImage[] {
  const key = imageKeyOf(record);
  const secret = isTrusted(trust, record) ? record.secret : undefined;
  return key ? [{ key, secret }] : [];
}
