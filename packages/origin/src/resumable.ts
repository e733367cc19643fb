/** The only place that decides whether and when a failed read from an origin is repeated. */
import type { Origin, OriginImage } from '@quarry/content';
import {
  backoffMs,
  errorCode,
  formatBytes,
  formatDuration,
  isCodedError,
  type Clock,
  type CodedError,
} from '@quarry/runtime';
import { OriginError } from './options.ts';

export interface RetryLimits {
  /** How long the origin can keep failing without sending any data. Default: 5 minutes. */
  readonly giveUpMs?: number;
  /** How many responses can be lost because the store must restart them from the first byte. Default: 3. */
  readonly maxLostResponses?: number;
}

const FIRST_PAUSE_MS = 250;
const MAX_PAUSE_MS = 15_000;
const TOO_MANY_REQUESTS = 429;

/**
 * Wraps an origin for one job on one image, such as an unshelve. All reads of the job share one retry budget.
 * - Once the origin has sent data, a read that fails temporarily resumes at its next byte.
 * - Until then it rejects at once, so that the caller can report the origin's error or use another source. If the caller
 *   opens the image again, that counts as a retry and is delayed like one.
 * - When the budget is spent, all reads reject with ORIGIN_RETRIES_EXHAUSTED and send no further request. Its
 *   `details.lostResponses` is set if the cause is a store that cannot resume.
 */
export function resumable<Reader extends Pick<Origin, 'open' | 'canRange'>>(
  origin: Reader,
  clock: Clock,
  { giveUpMs = 300_000, maxLostResponses = 3 }: RetryLimits = {},
): Reader {
  const budget = new RetryBudget(clock, { giveUpMs, maxLostResponses });
  let hasSentData = false;
  const open: Origin['open'] = async function* (image, options = {}) {
    const { offset = 0, length = image.imageBytes - offset, signal, onPause = (pause) => pause } = options;
    const end = offset + length;
    for (let at = offset; ;) {
      const pauseMs = budget.nextPauseMs();
      if (pauseMs > 0) await onPause(clock.sleep(pauseMs, { signal }));
      const beganMs = clock.now();
      let receivedBytes = 0;
      const count = (bytes: number): void => {
        receivedBytes += bytes;
        hasSentData = true;
        budget.noteData();
      };
      const onSkip = async (bytes: number): Promise<void> => {
        count(bytes);
        await options.onSkip?.(bytes);
      };
      try {
        for await (const bytes of origin.open(image, { ...options, offset: at, length: end - at, onSkip })) {
          count(bytes.length);
          at += bytes.length;
          yield bytes;
        }
        return;
      } catch (error) {
        signal?.throwIfAborted();
        if (errorCode(error) === 'ORIGIN_NO_RANGE') budget.checkLosses(image);
        if (!isCodedError(error) || !error.canRetry) throw error;
        budget.charge({ error, at, receivedBytes, durationMs: clock.now() - beganMs }, image, origin.canRange(image));
        // An error after the last byte means that the origin could not confirm the image's version.
        if (!hasSentData || at === end) throw error;
      }
    }
  };
  return { ...origin, open };
}

interface Failure {
  readonly error: CodedError;
  /** The offset of the next byte that the reader needs. */
  readonly at: number;
  /** The bytes that the response contained, including skipped ones. */
  readonly receivedBytes: number;
  readonly durationMs: number;
}

class RetryBudget {
  readonly #clock: Clock;
  readonly #limits: Required<RetryLimits>;
  /** The failures since data last arrived, and the time spent on them and on their pauses. */
  #failures = 0;
  #spentMs = 0;
  #retryAtMs = -Infinity;
  /** The interrupted responses whose data a store without range support has to send again. */
  #lost: readonly Failure[] = [];
  #exhausted: OriginError | undefined;

  constructor(clock: Clock, limits: Required<RetryLimits>) {
    this.#clock = clock;
    this.#limits = limits;
  }

  /** Returns how long the next request must wait, or throws if there must be none. */
  nextPauseMs(): number {
    if (this.#exhausted) throw this.#exhausted;
    return this.#retryAtMs - this.#clock.now();
  }

  noteData(): void {
    this.#failures = 0;
    this.#spentMs = 0;
  }

  /** Throws if this failure exhausts the budget. */
  charge(failure: Failure, image: OriginImage, canRange: boolean): void {
    const { error, receivedBytes, durationMs } = failure;
    // Keep the last interruption in any case, because only the next request may show that ranges are unsupported.
    if (receivedBytes > 0) this.#lost = canRange ? [failure] : [...this.#lost, failure];
    if (!canRange) this.checkLosses(image);
    const pauseMs = backoffMs(this.#failures, FIRST_PAUSE_MS, MAX_PAUSE_MS);
    this.#failures += 1;
    this.#spentMs += pauseMs + (receivedBytes > 0 ? 0 : durationMs);
    this.#retryAtMs = this.#clock.now() + pauseMs;
    // A request ends with a 429 only after it has waited as long as the rate limit is allowed to take.
    if (error.details.status === TOO_MANY_REQUESTS) this.#giveUp(error.message, error);
    if (this.#spentMs > this.#limits.giveUpMs)
      this.#giveUp(`giving up after ${this.#failures} failed requests in a row: ${error.message}`, error);
  }

  /** Throws if too much has been lost to restart from the first byte. The losses stay below twice the image size. */
  checkLosses({ imageBytes }: OriginImage): void {
    const { maxLostResponses } = this.#limits;
    const last = this.#lost.at(-1);
    const lostBytes = this.#lost.reduce((sum, { receivedBytes }) => sum + receivedBytes, 0);
    if (!last || (this.#lost.length < maxLostResponses && lostBytes < imageBytes)) return;
    const where = `${formatDuration(last.durationMs)}, at ${formatBytes(last.at)} of ${formatBytes(imageBytes)}`;
    const message = `the transfer from Glance was interrupted after ${where}, and the store cannot resume it (${last.error.message}). Check the Glance log, and the timeouts of any proxy in front of Glance`;
    this.#giveUp(message, last.error, { lostResponses: this.#lost.length });
  }

  #giveUp(message: string, cause: CodedError, details: CodedError['details'] = cause.details): never {
    this.#exhausted = new OriginError('ORIGIN_RETRIES_EXHAUSTED', message, { details, cause });
    throw this.#exhausted;
  }
}
