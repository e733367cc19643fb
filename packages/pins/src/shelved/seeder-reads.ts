/** Asks the seeders for the chunks of one snapshot after another, so that hosts can copy them from there. */
import type { ImageKey, ImageRef } from '@quarry/content';
import type { SeederCalls, SignAnswer } from '@quarry/download';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';
import type { Unready } from './forecast.ts';

export interface Refusal extends Pick<Unready, 'detail'> {
  readonly image: ImageRef;
  readonly reason: 'already-read' | 'seeder-refused';
}

export interface SeederReadsDeps {
  readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'>;
  /** Has the other seeders call `noteRefusal`, so that their status has the same reasons. */
  readonly reportRefusal: (refusal: Refusal) => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The next read waits for the result, because the true size of this snapshot may leave no place for it. Must not reject. */
export type OnDelivered = (image: ImageRef, options: Abortable) => Promise<void>;

/** The average rate of these reads: 1 Gbit/s, a tenth of a usual store's link. A single read is as fast as Glance. */
const AVERAGE_BYTES_PER_MS = 125_000;
/** Maximum number of snapshots that wait in a seeder's cache for their hosts. */
const MAX_DELIVERIES = 8;
/** The pause between two polls doubles. */
const FIRST_POLL_MS = 100;
const MAX_POLL_MS = 2000;
/** Time after which a seeder is asked again. Each request costs one to Glance. */
const RETRY_MS = { 'seeder-refused': 600_000, 'already-read': 3_600_000 } as const;

export class SeederReads {
  /** The snapshot on which a seeder works. */
  current: ImageRef | undefined;
  /** The snapshots that a seeder holds for their hosts, with the time of its answer. The caller deletes them. */
  readonly delivered: Map<ImageRef, number> = new Map();
  readonly #deps: SeederReadsDeps;
  readonly #onDelivered: OnDelivered;
  readonly #refusals = new Map<ImageRef, Refusal & { readonly retryAtMs: number }>();
  #wanted: readonly ImageKey[] = [];
  /** Whether the seeder has refused while others filled its cache. It is asked again when they have left. */
  #isCrowded = false;
  #nextReadAtMs = 0;

  constructor(deps: SeederReadsDeps, onDelivered: OnDelivered) {
    this.#deps = deps;
    this.#onDelivered = onDelivered;
  }

  /** Replaces the snapshots that should be read, the most valuable first. */
  want(keys: readonly ImageKey[]): void {
    this.#wanted = keys;
  }

  noteRefusal(refusal: Refusal): void {
    this.#refusals.set(refusal.image, { ...refusal, retryAtMs: this.#deps.clock.now() + RETRY_MS[refusal.reason] });
  }

  /** The last refusal stays until `retain` ends it, also while the seeder is asked again. */
  findRefusal(image: ImageRef): Unready | undefined {
    const refusal = this.#refusals.get(image);
    return refusal && { reason: refusal.reason, detail: refusal.detail };
  }

  /** False for some time after a refusal. */
  mayRequest(image: ImageRef): boolean {
    const refusal = this.#refusals.get(image);
    return !refusal || refusal.retryAtMs <= this.#deps.clock.now();
  }

  /** Forgets the refusals of all other snapshots. */
  retain(images: Pick<ReadonlySet<ImageRef>, 'has'>): void {
    for (const image of this.#refusals.keys()) if (!images.has(image)) this.#refusals.delete(image);
  }

  /** Resolves when the signal aborts. */
  async run({ signal }: Abortable): Promise<void> {
    let pauseMs = MAX_POLL_MS;
    while (await sleepUnlessAborted(this.#deps.clock, pauseMs, { signal })) {
      const key = this.#next();
      const isFirstRequest = key?.ref !== this.current;
      this.current = key?.ref;
      const hasEnded = key !== undefined && (await this.#request(key, { signal }));
      if (hasEnded) this.current = undefined;
      else if (key && isFirstRequest)
        this.#nextReadAtMs = this.#deps.clock.now() + key.imageBytes / AVERAGE_BYTES_PER_MS;
      pauseMs = hasEnded ? FIRST_POLL_MS : Math.min(MAX_POLL_MS, 2 * pauseMs);
    }
  }

  #next(): ImageKey | undefined {
    if (this.delivered.size === 0) this.#isCrowded = false;
    if (this.#isCrowded || this.delivered.size >= MAX_DELIVERIES) return undefined;
    const open = this.#wanted.filter(({ ref }) => !this.delivered.has(ref) && this.mayRequest(ref));
    const isTooEarly = this.#deps.clock.now() < this.#nextReadAtMs;
    return open.find(({ ref }) => ref === this.current) ?? (isTooEarly ? undefined : open[0]);
  }

  /** Resolves to false while the seeder works. */
  async #request(key: ImageKey, options: Abortable): Promise<boolean> {
    const { reportRefusal, clock } = this.#deps;
    const image = key.ref;
    const answer = await this.#askSeeders(key, options);
    if (!answer || answer.state === 'working') return false;
    if (answer.state === 'signed') {
      this.#refusals.delete(image);
      this.delivered.set(image, clock.now());
      await this.#onDelivered(image, options);
      return true;
    }
    // A refused snapshot causes no pause. The pause could outlast the refusal, and it would then take each turn.
    this.#nextReadAtMs = 0;
    if (answer.obstacle === 'no-capacity' && this.delivered.size > 0) this.#isCrowded = true;
    else {
      const isReadBefore = answer.obstacle === 'already-read';
      const refusal: Refusal = isReadBefore
        ? { image, reason: 'already-read' }
        : { image, reason: 'seeder-refused', detail: answer.reason };
      this.noteRefusal(refusal);
      reportRefusal(refusal);
    }
    return true;
  }

  /**
   * Only the first seeder may read the store. If the snapshot was read before, another one may still have it in its
   * cache. Undefined if a seeder does not answer.
   */
  async #askSeeders(key: ImageKey, options: Abortable): Promise<SignAnswer | undefined> {
    const { swarm, logger } = this.#deps;
    let answer: SignAnswer | undefined;
    try {
      for (const [index, seeder] of swarm.seedersFor(key.ref).entries()) {
        answer = await swarm.askSeeder(seeder, { kind: 'replica', key, wasReadInBackground: index > 0 }, options);
        if (answer.obstacle !== 'already-read') break;
      }
      return answer;
    } catch (error) {
      logger.debug('a seeder did not answer about a copy', { image: key.ref, error });
      return undefined;
    }
  }
}
