/** The state machine of a single pin on its host, from request to removal. */
import type { ImageRecord, PackId } from '@quarry/content';
import { backoffMs, codesOf, errorCode, messageOf } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { renewedHome } from '../groups.ts';
import type { PinProgress, PinState, PinStatus } from '../pin.ts';
import type { PinNeeds, Reservation } from './decide-space.ts';
import { keyOfPin } from './pin-table.ts';
import type { Pin, PinTable } from './pin-table.ts';
import type { PinJob, PinWork } from './pin-work.ts';

/** A pin that has just become `complete`, `failed` or `refused`. */
export interface SettledPin extends PinStatus {
  /** The time spent in the previous state. */
  readonly durationMs: number;
  /** Whether the pin was loaded from a previous daemon run. */
  readonly isRestored: boolean;
}

export interface RunningPinDeps {
  readonly onSettled: (pin: SettledPin) => void;
  readonly table: PinTable;
  readonly work: PinWork;
  /** Sets the pin's `reservation`, or rejects with PIN_REFUSED. */
  readonly reserve: (pin: RunningPin, needs: PinNeeds) => Promise<void>;
  readonly readCapacity: PinJob['readCapacity'];
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Initial backoff after a failed download. It doubles up to `MAX_RETRY_MS`. */
const FIRST_RETRY_MS = 10_000;
const MAX_RETRY_MS = 3_600_000;
/** A renewal is persisted only if it changes the expiry by more than this fraction of the remaining lifetime. */
const MIN_SAVED_CHANGE = 1 / 64;
const NO_SOURCE =
  'no host or seeder sent the missing chunks, and a pin cannot read from Glance. Nova can still download the image from Glance';

export class RunningPin {
  readonly key: string;
  /** The image record from the request. Undefined for a pin loaded from a previous daemon run. */
  readonly record: ImageRecord | undefined;
  pin: Pin;
  state: PinState = 'filling';
  reservation: Reservation | undefined;
  /** Resolves when the pin is no longer `filling` or `ending`. Never rejects. */
  settled: Promise<void> = Promise.resolve();
  /** When `retry` is due, on the `Clock.now` timescale. */
  retryAtMs: number = Infinity;
  /**
   * Whether the requester has been told that the pin failed or was removed. Until then, repeating the request does not
   * start a new attempt.
   */
  isReported = false;
  readonly #deps: RunningPinDeps;
  #stopping = new AbortController();
  #reason = '';
  #isPartial = false;
  #stateAtMs: number;
  #failures = 0;
  #hasEnded = false;
  #readProgress = (): PinProgress => ({ wantedBytes: 0, presentBytes: 0 });

  constructor(deps: RunningPinDeps, pin: Pin, record: ImageRecord | undefined) {
    this.#deps = deps;
    this.key = keyOfPin(pin);
    this.pin = pin;
    this.record = record;
    this.#stateAtMs = deps.clock.now();
  }

  /** Whether the pin has been refused or removed, or the daemon is shutting down. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Time since the last state change. */
  get stateAgeMs(): number {
    return this.#deps.clock.now() - this.#stateAtMs;
  }

  get packs(): readonly PackId[] {
    return this.#deps.table.find(this.key)?.packs ?? [];
  }

  status(): PinStatus {
    const { clock } = this.#deps;
    const { owner, image, manifest, requester, untilMs, shelvedOn } = this.pin;
    const { wantedBytes, presentBytes } = this.#readProgress();
    return {
      owner,
      image,
      manifest,
      requester,
      shelvedOn,
      state: this.state,
      isPartial: this.state === 'complete' && this.#isPartial,
      reason: this.#reason,
      wantedBytes,
      presentBytes,
      lifeMs: Math.max(1, Math.round(untilMs - clock.wallMs())),
    };
  }

  /**
   * Starts a new attempt unless the pin has ended. The attempt first waits for `after`, the removal of a previous pin
   * with the same key.
   */
  start(after: Promise<void> = Promise.resolve()): void {
    if (this.#hasEnded) return;
    this.#setState('filling', '');
    this.#begin(after);
  }

  /** Like `start`, but a complete pin stays complete, so that it still counts as a replica. */
  retry(): void {
    if (this.state !== 'complete') this.start();
    else if (!this.#hasEnded) this.#begin();
  }

  #begin(after?: Promise<void>): void {
    this.#stopping.abort(new Error('superseded by a new attempt'));
    this.#stopping = new AbortController();
    const { signal } = this.#stopping;
    this.retryAtMs = Infinity;
    this.settled = Promise.all([this.settled, after]).then(() => this.#attempt(signal));
  }

  async renew({ untilMs: wantedMs, shelvedOn }: Pin): Promise<void> {
    const { table, clock } = this.#deps;
    // All prefetches of an image share one pin, so a scheduled prefetch must not shorten the lifetime that an operator
    // requested.
    const untilMs = this.pin.owner === 'prefetch' ? Math.max(this.pin.untilMs, wantedMs) : wantedMs;
    this.pin = { ...this.pin, untilMs, shelvedOn: renewedHome(this.pin.shelvedOn, shelvedOn) };
    const saved = table.find(this.key);
    if (!saved || this.#hasEnded) return;
    if (saved.pin.shelvedOn?.group !== this.pin.shelvedOn?.group) return await table.save(this.pin, saved.packs);
    if (saved.pin.untilMs === untilMs) return;
    const leftMs = Math.min(saved.pin.untilMs, untilMs) - clock.wallMs();
    if (Math.abs(saved.pin.untilMs - untilMs) > MIN_SAVED_CHANGE * leftMs) await table.save(this.pin, saved.packs);
  }

  /** Stops the work, unpins the packs and cleans up. The final state is `refused`, with the given reason. */
  end(reason: string): Promise<void> {
    if (this.#hasEnded) return this.settled;
    this.#hasEnded = true;
    this.#stopping.abort(new Error(reason));
    // No requester is waiting for a complete pin. Mark its removal as already reported, so that the next request
    // creates a new pin.
    const isAwaited = this.state !== 'complete';
    this.#setState('ending', reason);
    this.isReported = !isAwaited;
    this.settled = this.settled.then(() => this.#remove(reason));
    return this.settled;
  }

  /** Stops the work, but leaves the saved pin in place for the next daemon start. */
  stop(): Promise<void> {
    this.#hasEnded = true;
    this.#stopping.abort(new Error('the daemon is shutting down'));
    return this.settled;
  }

  async #attempt(signal: AbortSignal): Promise<void> {
    const { work, logger } = this.#deps;
    const { owner, image } = this.pin;
    try {
      signal.throwIfAborted();
      const partialReason = await work.complete(this.#jobOf(signal));
      signal.throwIfAborted();
      if (this.retryAtMs === Infinity) this.#failures = 0;
      this.#isPartial = partialReason !== undefined;
      this.#setState('complete', partialReason ?? '');
    } catch (error) {
      if (signal.aborted) return;
      if (errorCode(error) === 'PIN_REFUSED') {
        logger.debug('refused a pin', { owner, image, reason: messageOf(error) });
        this.#hasEnded = true;
        this.#setState('ending', messageOf(error));
        return await this.#remove(messageOf(error));
      }
      if (this.#failures === 0)
        logger.warn('cannot finish downloading a pinned image; will retry later', { owner, image, error });
      this.#planRetry();
      this.#setState('failed', codesOf(error).includes('SWARM_NO_SOURCE') ? NO_SOURCE : messageOf(error));
    }
  }

  #planRetry(): void {
    this.retryAtMs = this.#deps.clock.now() + backoffMs(this.#failures, FIRST_RETRY_MS, MAX_RETRY_MS);
    this.#failures += 1;
  }

  #jobOf(signal: AbortSignal): PinJob {
    const { table, reserve, readCapacity } = this.#deps;
    return {
      pin: this.pin,
      record: this.record,
      signal,
      isComplete: this.state === 'complete',
      savedPacks: () => this.packs,
      savedPins: () => table.all(),
      reserve: (needs) => reserve(this, needs),
      readCapacity,
      save: (packs) => table.save(this.pin, packs),
      showProgress: (read) => void (this.#readProgress = read),
      repeatLater: () => this.#planRetry(),
    };
  }

  async #remove(reason: string): Promise<void> {
    const { table, work, logger } = this.#deps;
    const ended = { pin: this.pin, packs: this.packs };
    try {
      await table.remove(this.key);
      await work.cleanUp?.(ended, () => table.all());
    } catch (error) {
      logger.warn('cannot remove a pin', { owner: this.pin.owner, image: this.pin.image, error });
    }
    this.reservation = undefined;
    this.#setState('refused', reason);
  }

  #setState(state: PinState, reason: string): void {
    if (this.state !== 'ending') this.isReported = false;
    const durationMs = state === this.state ? 0 : this.stateAgeMs;
    this.state = state;
    this.#reason = reason;
    this.#stateAtMs = this.#deps.clock.now();
    if (state !== 'filling' && state !== 'ending')
      this.#deps.onSettled({ ...this.status(), durationMs, isRestored: this.record === undefined });
  }
}
