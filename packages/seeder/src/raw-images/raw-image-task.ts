/**
 * Manages the raw image of a single image: build attempts, retries, and the references that protect it from eviction.
 */
import { countChunks, rawImageRef, limits } from '@quarry/content';
import type { ImageRef, Manifest, OriginImage, PackReference } from '@quarry/content';
import { isAllPresent, isTooLarge, rangeOf } from '@quarry/image';
import { backoffMs, errorCode, isCodedError, isTimeout, messageOf } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { projectOf, type Project } from './decide-shares.ts';
import { refusal } from './inspect-image.ts';
import { isOwn } from './own-raw-images.ts';
import { provideRawImage } from './provide-raw-image.ts';
import type { Attempt, ProvideRawImageDeps, Queues } from './provide-raw-image.ts';
import type { RawImageObstacle } from './raw-image-port.ts';
import type { Holder } from './raw-image-space.ts';

/** A manifest without its extents, which can take megabytes per image. */
type Outline = Pick<Manifest, 'id' | 'imageBytes' | 'dedupScope' | 'packs'>;

export interface TaskOwner {
  readonly queues: Queues;
  /** `ended` never rejects. */
  onAttempt(task: RawImageTask, ended: Promise<void>): void;
  /** Called when no further attempt can succeed. */
  onRefused(task: RawImageTask, obstacle: RawImageObstacle): void;
  onEnd(task: RawImageTask): void;
}

interface RunningAttempt {
  readonly attempt: Attempt;
  readonly stopping: AbortController;
  readonly ended: Promise<void>;
}

/** Initial retry delay, which quadruples after each failure or loss of the raw image. */
const FIRST_RETRY_MS = 1000;
const MAX_RETRY_MS = 6 * 3_600_000;
/**
 * After this many retries (about 20 minutes), the task gives up unless a caller of `keep` retains the raw image. The
 * next request from a host starts a new attempt.
 */
const MAX_UNKEPT_RETRIES = 6;
/**
 * Maximum size of the new chunks in a raw image that merely reorders the chunks of its source. Evicting such a raw
 * image would free no useful space.
 */
const NEGLIGIBLE_BYTES = 2 * limits.fixedChunkBytes;

/** A task lasts as long as a caller retains the raw image or has a pending request to build it. */
export class RawImageTask {
  readonly ref: ImageRef;
  readonly source: Outline;
  /** Undefined while the raw image is missing or incomplete. */
  rawImage: Outline | undefined;
  /** The attempt that is currently queued or running. */
  building: RunningAttempt | undefined;
  /** Why the last attempt failed. */
  obstacle: RawImageObstacle | undefined;
  readonly #deps: ProvideRawImageDeps;
  readonly #owner: TaskOwner;
  readonly #ending = new AbortController();
  readonly #wasComplete: boolean;
  #image: OriginImage | undefined;
  #keepers = 0;
  /** Set by `build`, and cleared once an attempt finishes without scheduling a retry. */
  #wanted: { readonly mayFetch: boolean } | undefined;
  /** Held even after some chunks are lost, so that the remaining ones are not evicted. */
  #rawImageReference: PackReference | undefined;
  /** Number of failed attempts and losses of the raw image, which determines the retry delay. */
  #retries = 0;
  #cancelRetry: (() => void) | undefined;

  constructor(deps: ProvideRawImageDeps, owner: TaskOwner, ref: ImageRef, source: Manifest) {
    this.#deps = deps;
    this.#owner = owner;
    this.ref = ref;
    this.source = outlineOf(source);
    this.#wasComplete = isAllPresent(deps.cache, source, rangeOf(source.imageBytes));
  }

  /** See `RawImageBuilder.keep`. */
  keep(image: OriginImage | undefined): PackReference {
    const hasNewMetadata = image !== undefined && this.#image === undefined;
    const isDue = this.#keepers === 0 || this.#cancelRetry !== undefined || hasNewMetadata;
    this.#image = image ?? this.#image;
    this.#keepers += 1;
    if (isDue) this.#begin();
    return {
      release: () => {
        this.#keepers -= 1;
        this.#endIfUnused();
      },
    };
  }

  /** See `RawImageBuilder.build`. */
  build(image: OriginImage, mayFetch: boolean): void {
    const attempt = this.building?.attempt;
    this.#image = image;
    this.#wanted = { mayFetch: mayFetch || this.#wanted?.mayFetch === true };
    const isEnough = attempt && (attempt.isKept || attempt.isConverting || attempt.mayFetch || !mayFetch);
    if (!isEnough) this.#begin();
  }

  /** See `RawImageBuilder.needsHosts`. */
  needsHosts(): boolean {
    return this.building !== undefined && this.#retries === 0 && !this.#wasComplete;
  }

  /**
   * Schedules a rebuild of the raw image after a backoff delay. With `isDeleted`, its remaining chunks are released.
   */
  retry({ isDeleted = false }: { readonly isDeleted?: boolean } = {}): void {
    if (isDeleted) this.#retain(undefined);
    this.rawImage = undefined;
    this.#cancelRetry?.();
    const delayMs = backoffMs(2 * this.#retries, FIRST_RETRY_MS, MAX_RETRY_MS); // quadruples with each retry
    this.#cancelRetry = this.#deps.clock.after(delayMs, () => this.#begin());
    this.#retries += 1;
  }

  /** Skips the backoff delay if the last attempt failed because qemu-img could not run. */
  resumeWithQemuImg(): void {
    if (this.obstacle?.obstacle === 'no-raw-images') this.#begin();
  }

  /** Cancels the request made by `build`. */
  withdraw(): void {
    this.#wanted = undefined;
    this.#endIfUnused();
  }

  end(): void {
    this.#ending.abort(new Error('the image is no longer seeded'));
    this.#cancelRetry?.();
    this.#retain(undefined);
    this.#owner.onEnd(this);
  }

  /** A raw image is accounted at the uncompressed size of the packs that it does not share with its source image. */
  holder(): Holder {
    const { source, rawImage, building } = this;
    const { cache } = this.#deps;
    const sets = rawImage?.packs.flatMap((pack) => (source.packs.includes(pack) ? [] : (cache.present(pack) ?? [])));
    const ownBytes = (sets ?? []).reduce((sum, set) => sum + countChunks(set) * limits.fixedChunkBytes, 0);
    const { temporaryBytes = 0, cachedBytes = 0 } = building?.attempt.reserved ?? {};
    const rawImageBytes = (ownBytes > NEGLIGIBLE_BYTES ? ownBytes : 0) + temporaryBytes + cachedBytes;
    return { project: this.#project(), imageBytes: source.imageBytes, rawImageBytes, evict: () => this.#evict() };
  }

  #project(): Project {
    return projectOf({ ...this.#image, dedupScope: this.source.dedupScope });
  }

  #begin(): void {
    this.#cancelRetry?.();
    this.#cancelRetry = undefined;
    this.obstacle = undefined;
    const stopping = new AbortController();
    const attempt = {
      ref: this.ref,
      source: this.source.id,
      image: this.#image,
      project: this.#project(),
      isKept: this.#keepers > 0,
      mayFetch: this.#wanted?.mayFetch === true,
      signal: AbortSignal.any([this.#ending.signal, stopping.signal]),
      reserved: undefined,
      isConverting: false,
    };
    const ended = this.#run(attempt)
      .catch((error: unknown) => this.#deps.logger.error('failed to retain a raw image', { image: this.ref, error }))
      .then(() => {
        if (this.building?.attempt !== attempt) return;
        this.building = undefined;
        if (!this.#cancelRetry || this.#retries > MAX_UNKEPT_RETRIES) this.withdraw();
      });
    this.building = { attempt, stopping, ended };
    this.#owner.onAttempt(this, ended);
  }

  async #run(attempt: Attempt): Promise<void> {
    const reference = this.#deps.cache.reference(this.source.packs);
    // Release on abort, so that the chunks of a deleted image are removed immediately.
    const release = (): void => reference.release();
    attempt.signal.addEventListener('abort', release);
    try {
      const rawImage = await provideRawImage(this.#deps, this.#owner.queues, attempt);
      if (!this.#ending.signal.aborted && rawImage) this.#retain(outlineOf(rawImage));
    } catch (error) {
      if (!this.#ending.signal.aborted) this.#handleFailure(error);
    } finally {
      attempt.signal.removeEventListener('abort', release);
      release();
    }
  }

  #handleFailure(error: unknown): void {
    const { logger } = this.#deps;
    const code = errorCode(error);
    const refused = asRefusal(error) ?? error;
    if (isCodedError(refused) && refused.code === 'SEEDER_IMAGE_REFUSED') {
      const fields = { image: this.ref, reason: refused.message };
      logger.info('skipping raw conversion; hosts will download the original format', fields);
      return this.#owner.onRefused(this, { obstacle: 'image', reason: String(refused.details.reason) });
    }
    this.obstacle = obstacleOf(code);
    if (this.#retries === 0 && code !== 'SEEDER_NO_QEMU_IMG')
      logger.warn('failed to build a raw image; will retry later', { image: this.ref, error });
    this.retry();
  }

  #retain(rawImage: Outline | undefined): void {
    const earlier = this.#rawImageReference;
    this.rawImage = rawImage;
    this.#rawImageReference = rawImage && this.#deps.cache.reference(rawImage.packs);
    earlier?.release();
  }

  #endIfUnused(): void {
    if (this.#keepers === 0 && !this.#wanted) this.end();
  }

  async #evict(): Promise<void> {
    const deps = this.#deps;
    this.building?.stopping.abort(new SeederError('SEEDER_NO_SPACE', 'another image needs the cache space'));
    await this.building?.ended;
    if (!this.rawImage) return;
    deps.logger.warn('evicting a raw image because the cache is full', { image: this.ref });
    this.retry({ isDeleted: true });
    await deps.forget(rawImageRef(this.ref), (record) => isOwn(deps, record));
  }
}

function outlineOf({ id, imageBytes, dedupScope, packs }: Manifest): Outline {
  return { id, imageBytes, dedupScope, packs };
}

/** Converts the errors that another attempt would only repeat. */
function asRefusal(error: unknown): Error | undefined {
  if (isTimeout(error)) return refusal('the conversion timed out');
  return isTooLarge(error) ? refusal(messageOf(error)) : undefined;
}

function obstacleOf(code = 'no error code'): RawImageObstacle {
  if (code === 'SEEDER_NO_QEMU_IMG') return { obstacle: 'no-raw-images', reason: 'the seeder cannot run qemu-img' };
  return {
    reason: code === 'SEEDER_NO_SPACE' ? "the seeder's cache is full" : `building the raw image failed (${code})`,
  };
}
