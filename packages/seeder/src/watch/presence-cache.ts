/**
 * Determines which images still exist in Glance. The load on Glance does not grow with the number of hosts or images,
 * because lookups run one at a time, and the seeder lists all images instead when many lookups are needed.
 */
import { imageLocator, publicScope } from '@quarry/content';
import type { ImageKey, ImageLocator, ImageRef } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { createExpiringMap } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';

/** `failed` means that Glance did not respond. */
export type Presence = Awaited<ReturnType<GlanceOrigin['presenceOf']>> | { readonly kind: 'failed' };

type Present = Extract<Presence, { readonly kind: 'present' }>;

export interface PresenceDeps {
  readonly glance: Pick<GlanceOrigin, 'presenceOf' | 'listMetadata'>;
  /** Called when Glance has confirmed a deletion. Must not throw. */
  readonly onDeleted: (key: ImageKey) => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** How long a listing or a single-image lookup is cached for all hosts. */
const MEMORY = { keepMs: 600_000, maxWeight: 65_536 };
/** How long a failed lookup or a `present` result stays valid. This is longer than the interval between two polls. */
const FRESH_MS = 30_000;
/** Delay after each lookup, which limits the load on Glance to five requests per second. */
const PAUSE_MS = 200;
/** If more images than this need a lookup within `MEMORY.keepMs`, the seeder lists all images instead. */
const MAX_LOOKUPS = 100;

export class PresenceCache {
  readonly #deps: PresenceDeps;
  readonly #options: Abortable;
  readonly #responses;
  readonly #lists;
  readonly #queue = new Map<ImageLocator, { readonly key: ImageKey; readonly wasPublic: boolean }>();
  #isWorking = false;

  /** `signal` cancels the requests to Glance. */
  constructor(deps: PresenceDeps, { signal }: Abortable) {
    this.#deps = deps;
    this.#options = { signal };
    this.#responses = createExpiringMap<ImageLocator, Presence & { readonly atMs: number }>(deps.clock, MEMORY);
    this.#lists = createExpiringMap<'last', ReadonlyMap<ImageRef, Present>>(deps.clock, MEMORY);
    signal.addEventListener('abort', this.#responses.clear);
    signal.addEventListener('abort', this.#lists.clear);
  }

  /**
   * Returns undefined if the lookup is still queued. In that case, call again within a few seconds. With `wasPublic`,
   * only a recent response can say that the image is no longer public, because its owner may have published it again.
   */
  find(key: ImageKey, { wasPublic = false }: { readonly wasPublic?: boolean } = {}): Presence | undefined {
    const known = this.#findKnown(key, wasPublic);
    if (known) return known;
    const locator = imageLocator(key);
    this.#queue.set(locator, { key, wasPublic: wasPublic || this.#queue.get(locator)?.wasPublic === true });
    if (!this.#isWorking) void this.#work();
    return undefined;
  }

  #findKnown(key: ImageKey, wasPublic: boolean): Presence | undefined {
    const listed = this.#lists.get('last')?.get(key.ref);
    if (listed?.hash?.value === key.hash.value && (listed.isPublic || !wasPublic)) return listed;
    const answer = this.#responses.get(imageLocator(key));
    if (!answer || (!wasPublic && answer.kind !== 'present' && answer.kind !== 'failed')) return answer;
    return this.#deps.clock.now() - answer.atMs < FRESH_MS ? answer : undefined;
  }

  /** Never rejects. */
  async #work(): Promise<void> {
    const { onDeleted, clock, logger } = this.#deps;
    this.#isWorking = true;
    try {
      for (const [locator, { key, wasPublic }] of this.#queue) {
        if (this.#needsList()) this.#lists.set('last', await this.#list());
        if (!this.#findKnown(key, wasPublic)) {
          const presence = await this.#request(key.ref);
          this.#responses.set(locator, { ...presence, atMs: clock.now() });
          if (presence.kind === 'deleted') onDeleted(key);
          await clock.sleep(PAUSE_MS, this.#options);
        }
        this.#queue.delete(locator);
      }
    } catch (error) {
      logger.debug('lease checks stopped', { error }); // only an abort gets here
    } finally {
      this.#isWorking = false;
    }
  }

  #needsList(): boolean {
    return !this.#lists.get('last') && this.#responses.values().length + this.#queue.size > MAX_LOOKUPS;
  }

  /** An incomplete listing is safe, because each image that is missing from it is looked up individually. */
  async #list(): Promise<ReadonlyMap<ImageRef, Present>> {
    const images = new Map<ImageRef, Present>();
    try {
      for await (const { image } of this.#deps.glance.listMetadata(this.#options))
        if (image)
          images.set(image.ref, { kind: 'present', hash: image.hash, isPublic: image.dedupScope === publicScope });
    } catch (error) {
      this.#options.signal.throwIfAborted();
      this.#deps.logger.warn('failed to list Glance images while checking for deletions', { error });
    }
    return images;
  }

  async #request(ref: ImageRef): Promise<Presence> {
    try {
      return await this.#deps.glance.presenceOf(ref, this.#options);
    } catch (error) {
      this.#options.signal.throwIfAborted();
      this.#deps.logger.debug('failed to check whether an image was deleted from Glance', { image: ref, error });
      return { kind: 'failed' };
    }
  }
}
