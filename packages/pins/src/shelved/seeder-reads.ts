/** Asks the seeders to cache snapshots, one at a time, so that hosts can replicate them from a seeder. */
import type { ImageKey, ImageRef } from '@quarry/content';
import type { SeederCalls, SignAnswer } from '@quarry/download';
import { backoffMs } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';
import type { Unready } from './forecast.ts';

export interface Refusal extends Pick<Unready, 'detail'> {
  readonly image: ImageRef;
  readonly reason: 'already-read' | 'seeder-refused';
}

export interface SeederReadsDeps {
  readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'>;
  /** Forwards a refusal to `noteRefusal` on the other seeders, so that all seeders report the same reasons. */
  readonly reportRefusal: (refusal: Refusal) => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Called once a seeder has cached a snapshot. The next read waits for this callback, because the snapshot's actual size
 * may leave no capacity for the next one. Must not reject.
 */
export type OnDelivered = (image: ImageRef, options: Abortable) => Promise<void>;

/**
 * Limits the average rate of these reads to 1 Gbit/s, a tenth of a typical Glance store link. Each individual read runs
 * as fast as Glance allows.
 */
const AVERAGE_BYTES_PER_MS = 125_000;
/** Maximum number of snapshots held in a seeder's cache while they wait to be replicated to hosts. */
const MAX_DELIVERIES = 8;
/** The polling interval starts at this value, and doubles up to `MAX_POLL_MS`. */
const FIRST_POLL_MS = 100;
const MAX_POLL_MS = 2000;
/** Delay before retrying after a seeder's refusal. Each retry costs a request to Glance. */
const RETRY_MS = { 'seeder-refused': 600_000, 'already-read': 3_600_000 } as const;

export class SeederReads {
  /** The snapshot that a seeder is currently reading. */
  current: ImageRef | undefined;
  /**
   * The snapshots that a seeder has cached for replication, with the time of its response. The caller removes entries.
   */
  readonly delivered: Map<ImageRef, number> = new Map();
  readonly #deps: SeederReadsDeps;
  readonly #onDelivered: OnDelivered;
  readonly #refusals = new Map<ImageRef, Refusal & { readonly retryAtMs: number }>();
  #wanted: readonly ImageKey[] = [];
  /**
   * Whether the seeder refused a read because the snapshots in `delivered` filled its cache. Reads resume once
   * `delivered` is empty.
   */
  #isSeederFull = false;
  #nextReadAtMs = 0;

  constructor(deps: SeederReadsDeps, onDelivered: OnDelivered) {
    this.#deps = deps;
    this.#onDelivered = onDelivered;
  }

  /** Replaces the list of snapshots to read, ordered from highest to lowest priority. */
  want(keys: readonly ImageKey[]): void {
    this.#wanted = keys;
  }

  noteRefusal(refusal: Refusal): void {
    this.#refusals.set(refusal.image, { ...refusal, retryAtMs: this.#deps.clock.now() + RETRY_MS[refusal.reason] });
  }

  /** Returns the most recent refusal, which is remembered during retries until `retain` drops it. */
  findRefusal(image: ImageRef): Unready | undefined {
    const refusal = this.#refusals.get(image);
    return refusal && { reason: refusal.reason, detail: refusal.detail };
  }

  /** Returns false during the retry delay after a refusal. */
  mayRequest(image: ImageRef): boolean {
    const refusal = this.#refusals.get(image);
    return !refusal || refusal.retryAtMs <= this.#deps.clock.now();
  }

  /** Drops the refusals of all snapshots that are not in `images`. */
  retain(images: Pick<ReadonlySet<ImageRef>, 'has'>): void {
    for (const image of this.#refusals.keys()) if (!images.has(image)) this.#refusals.delete(image);
  }

  /** Runs the read loop until the signal aborts. */
  async run({ signal }: Abortable): Promise<void> {
    let polls = Infinity; // since the last read ended
    while (await sleepUnlessAborted(this.#deps.clock, backoffMs(polls, FIRST_POLL_MS, MAX_POLL_MS), { signal })) {
      const key = this.#next();
      const isFirstRequest = key?.ref !== this.current;
      this.current = key?.ref;
      const hasEnded = key !== undefined && (await this.#request(key, { signal }));
      if (hasEnded) this.current = undefined;
      else if (key && isFirstRequest)
        this.#nextReadAtMs = this.#deps.clock.now() + key.imageBytes / AVERAGE_BYTES_PER_MS;
      polls = hasEnded ? 0 : polls + 1;
    }
  }

  #next(): ImageKey | undefined {
    if (this.delivered.size === 0) this.#isSeederFull = false;
    if (this.#isSeederFull || this.delivered.size >= MAX_DELIVERIES) return undefined;
    const open = this.#wanted.filter(({ ref }) => !this.delivered.has(ref) && this.mayRequest(ref));
    const isTooEarly = this.#deps.clock.now() < this.#nextReadAtMs;
    return open.find(({ ref }) => ref === this.current) ?? (isTooEarly ? undefined : open[0]);
  }

  /** Requests a snapshot from the seeders. Resolves to false while the request is still in progress. */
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
    // Skip the rate-limit pause after a refusal. If the pause outlasted the retry delay, the refused snapshot would
    // always be next in the queue and would starve all others.
    this.#nextReadAtMs = 0;
    if (answer.obstacle === 'no-capacity' && this.delivered.size > 0) this.#isSeederFull = true;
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
   * Asks each seeder in turn to cache the snapshot. Only the first may read from the Glance store. If it reports
   * `already-read`, the others are asked in case they still have the snapshot cached. Resolves to undefined if a seeder
   * does not respond.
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
      logger.debug('a seeder did not respond to a replication request', { image: key.ref, error });
      return undefined;
    }
  }
}
