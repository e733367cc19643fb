/** Asks the trusted seeders to keep the guest views that this host still needs. Their half is `kept-views.ts`. */
import type { ImageRecord, PeerId, Swarm } from '@quarry/content';
import { errorCode, unlessAborted } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, AbortOptions } from '@quarry/runtime';
import { claimOf } from '../cluster/guest-view-calls.ts';
import type { GuestViewCalls } from '../cluster/guest-view-calls.ts';
import type { ViewClaim } from '../cluster/peer-call-messages.ts';
import { requestFromEach } from '../common/timeouts.ts';

export interface SeederRefs {
  /**
   * Makes the seeders keep the chunks of the view and serve them, also after its image is deleted. Call it again after
   * each start of the daemon: a seeder keeps a reference for a week without renewal.
   */
  keep(view: { readonly record: ImageRecord }): SeederRef;
}

export interface SeederRef {
  /** Resolves to true as soon as a seeder keeps the whole view. False: all have said no, or do not answer in time. */
  isKept(options?: AbortOptions): Promise<boolean>;
  /** This host needs no more chunks. Has no effect while the daemon stops. */
  release(): void;
}

export interface SeederRefsDeps extends Pick<GuestViewCalls, 'keepView'>, Pick<Swarm, 'reportNoSource'> {
  /** The trusted seeders that are connected now. */
  readonly seeders: () => readonly PeerId[];
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Wanted {
  users: number;
  /** Seeders that have confirmed the reference, or may have received it. */
  readonly requested: Map<PeerId, boolean>;
  firstAnswer: PromiseWithResolvers<void>;
  waking: AbortController;
}

/** Time between two renewals. A seeder that is new, or has lost its store, has no reference for this long. */
const RENEW_MS = 15_000;
/** Pause after a request that failed. It doubles up to `RENEW_MS`, and for a release up to `MAX_RELEASE_PAUSE_MS`. */
const MIN_PAUSE_MS = 500;
const MAX_RELEASE_PAUSE_MS = 600_000;
/** A failed request is no answer for this long. A seeder refuses a host until the tracker has told it of that host. */
const FIRST_ANSWER_MS = 1500;

export function createSeederRefs(deps: SeederRefsDeps, lifecycle: Lifecycle): SeederRefs {
  const { clock, logger } = deps;
  const { signal } = lifecycle;
  const byToken = new Map<string, Wanted>();

  /** Resolves to whether all seeders have answered. */
  const send = async (claim: ViewClaim, { requested, firstAnswer }: Wanted, isRelease: boolean): Promise<boolean> => {
    const seeders = deps.seeders();
    let isAnswered = seeders.length > 0;
    await requestFromEach(
      seeders,
      { clock, signal },
      async (seeder, options) => {
        if (!isRelease && !requested.has(seeder)) requested.set(seeder, false);
        const isKept = await deps.keepView(seeder, { ...claim, isRelease }, options);
        if (!isKept) return void requested.delete(seeder);
        requested.set(seeder, true);
        firstAnswer.resolve();
      },
      (peer, error) => {
        isAnswered = false;
        logger.debug('a seeder did not answer a request to keep a guest view', { peer, code: errorCode(error) });
      },
    );
    return isAnswered;
  };
  /** One loop for each view, so that a release never overtakes a later request. */
  const run = async (record: ImageRecord, wanted: Wanted): Promise<void> => {
    const claim = claimOf(record);
    const answerByMs = clock.now() + FIRST_ANSWER_MS;
    for (let pauseMs = MIN_PAUSE_MS; ; ) {
      wanted.waking = new AbortController();
      const isRelease = wanted.users === 0;
      const isAnswered = await send(claim, wanted, isRelease);
      const isKept = deps.seeders().some((seeder) => wanted.requested.get(seeder));
      const isDone = isAnswered && (isRelease ? wanted.requested.size === 0 : isKept);
      // A seeder with another manifest of the view can keep this one only after it has copied the chunks.
      if (!isRelease && !isKept) deps.reportNoSource(record);
      const isFinal = isAnswered || clock.now() >= answerByMs;
      if (isFinal && !wanted.waking.signal.aborted) wanted.firstAnswer.resolve();
      const maxPauseMs = isRelease ? MAX_RELEASE_PAUSE_MS : RENEW_MS;
      // The reference expires on a seeder that stays away.
      const isOver = isRelease && wanted.users === 0 && (isDone || pauseMs === maxPauseMs);
      if (isOver) return void byToken.delete(claim.token);
      const waking = { signal: AbortSignal.any([signal, wanted.waking.signal]) };
      await clock.sleep(isDone ? RENEW_MS : pauseMs, waking).catch(() => signal.throwIfAborted());
      pauseMs = isDone || wanted.waking.signal.aborted ? MIN_PAUSE_MS : Math.min(maxPauseMs, 2 * pauseMs);
    }
  };

  return {
    keep({ record }) {
      const claim = claimOf(record);
      const known = byToken.get(claim.token);
      const wanted: Wanted = known ?? {
        users: 0,
        requested: new Map(),
        firstAnswer: Promise.withResolvers(),
        waking: new AbortController(),
      };
      byToken.set(claim.token, wanted);
      wanted.users += 1;
      if (known && wanted.users === 1) {
        // The release may be on its way, so earlier answers do not count.
        for (const seeder of wanted.requested.keys()) wanted.requested.set(seeder, false);
        wanted.firstAnswer.resolve();
        wanted.firstAnswer = Promise.withResolvers();
        wanted.waking.abort();
      }
      if (!known) run(record, wanted).catch(() => wanted.firstAnswer.resolve()); // rejects when the daemon stops
      let isReleased = false;
      return {
        async isKept(options = {}) {
          await unlessAborted(wanted.firstAnswer.promise, options);
          return wanted.requested.values().some(Boolean);
        },
        release() {
          if (isReleased) return;
          isReleased = true;
          wanted.users -= 1;
          if (wanted.users === 0) wanted.waking.abort();
        },
      };
    },
  };
}
