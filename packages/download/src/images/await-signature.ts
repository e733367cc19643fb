/**
 * Polls the seeders until one has signed an image. The seeder decides whether a download waits at all (`decideMiss`).
 * The host stops waiting on its own only if the seeder makes no progress or the client's token is about to expire.
 */
import type { ImageKey, PeerId, SignatureWait } from '@quarry/content';
import { ImageError } from '@quarry/image';
import { SwarmError } from '@quarry/network/messages';
import { backoffMs, errorCode, formatDuration, messageOf } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { SeederCalls } from './images-port.ts';
import { firstProgress, nextProgress, type SeederProgress } from './seeder-progress.ts';
import type { SignRequest } from './sign-messages.ts';

export interface AwaitSignatureDeps extends Pick<SeederCalls, 'seedersFor' | 'askSeeder'> {
  readonly clock: Clock;
  /** Returns a seeder's name for use in operator-facing messages. */
  readonly nameOf: (peer: PeerId) => string;
}

/** The reason why a host stopped waiting for a seeder. */
interface StopReason {
  readonly reason: string;
  /** A `SeederObstacle`. */
  readonly obstacle: string | undefined;
}

interface Wait extends SignatureWait {
  /** Returns the fields that describe the waiting download in an `await` or `refill` request. */
  readonly describeDownload?: () => Pick<SignRequest, 'canReadOrigin' | 'prepareWithinMs'>;
}

/**
 * The poll interval doubles after each poll, so that small images are picked up quickly but a storm does not overload
 * the seeder.
 */
const FIRST_PAUSE_MS = 100;
const MAX_PAUSE_MS = 2000;
/** A prefetch polls from a single seeder, and no host starts to fetch until it has seen the signature. */
const MAX_PREFETCH_PAUSE_MS = 100;
/**
 * Maximum number of probes sent to a failing Glance store. After that, the client receives Glance's error, as it would
 * without Quarry.
 */
const MAX_PROBES = 10;
/** Stands for an unlimited wait in a request. */
const MAX_REPORTED_MS = 2 ** 31;

/** See `Swarm.awaitSignature`. All hosts try the seeders in the same order, so only one seeder reads the image. */
export async function awaitSignature(deps: AwaitSignatureDeps, key: ImageKey, options: SignatureWait): Promise<void> {
  const { client, fallback } = options;
  if (fallback) {
    const download = { canReadOrigin: true, prepareWithinMs: fallback.isUnshelve ? MAX_REPORTED_MS : undefined };
    return await awaitSeeders(deps, key, { ...options, describeDownload: () => download });
  }
  if (!client) return await awaitSeeders(deps, key, options);
  await client.wait((ofClient) => {
    const signal = options.signal ? AbortSignal.any([options.signal, ofClient.signal]) : ofClient.signal;
    const describeDownload = () => ({
      canReadOrigin: true,
      prepareWithinMs: options.awaitsRawImage ? Math.floor(Math.min(MAX_REPORTED_MS, ofClient.leftMs())) : undefined,
    });
    return awaitSeeders(deps, key, { ...options, describeDownload, signal });
  });
}

async function awaitSeeders(deps: AwaitSignatureDeps, key: ImageKey, options: Wait): Promise<void> {
  const reasons: string[] = [];
  let obstacle: string | undefined = 'silent';
  let cause: ImageError | undefined;
  for (const seeder of deps.seedersFor(key.ref)) {
    const name = deps.nameOf(seeder);
    const stopReason = await awaitSeeder(deps, seeder, key, options);
    if (!stopReason) return;
    if (stopReason.obstacle === 'not-cached') throw new SwarmError('SWARM_CACHE_MISS', stopReason.reason);
    reasons.push(`seeder ${name}: ${stopReason.reason}`);
    if (obstacle === 'silent') obstacle = stopReason.obstacle;
    if (stopReason.obstacle === 'too-large') cause = new ImageError('IMAGE_TOO_LARGE', stopReason.reason);
    if (cause || stopReason.obstacle === 'busy') break; // no other seeder would be faster than Glance
  }
  const reason = reasons.join('; ') || 'no seeder is connected';
  throw new SwarmError('SWARM_NOT_SIGNED', `no seeder has signed image ${key.ref} (${reason})`, {
    details: { obstacle },
    ...(cause && { cause }),
    canRetry: true,
  });
}

/** Polls one seeder. Resolves to undefined once it has signed the image, or to the reason for giving up on it. */
async function awaitSeeder(
  { clock, seedersFor, askSeeder }: AwaitSignatureDeps,
  seeder: PeerId,
  key: ImageKey,
  options: Wait,
): Promise<StopReason | undefined> {
  const { signal, stallMs, awaitsRawImage = false, isPrefetch, describeDownload } = options;
  const ended = new AbortController();
  const isStoreSilent = watchStore(clock, options, ended);
  let progress = firstProgress(clock.now());
  let kind: 'await' | 'refill' | 'follow' = options.needsChunks ? 'refill' : 'await';
  let stopReason: StopReason | undefined;
  let hasWaited = false;
  const maxPauseMs = isPrefetch ? MAX_PREFETCH_PAUSE_MS : MAX_PAUSE_MS;
  try {
    for (let polls = 0; !stopReason; polls += 1) {
      let reason = `no progress for ${formatDuration(stallMs)}`;
      try {
        const download = kind !== 'follow' && describeDownload?.();
        const answer = await askSeeder(seeder, { kind, key, isPrefetch, ...download }, { signal });
        if (answer.state === 'signed' && awaitsRawImage && kind !== 'follow') {
          kind = 'follow';
          progress = { ...progress, movedAtMs: clock.now() };
          continue;
        }
        if (answer.state === 'signed') {
          options.onSigned?.({ ...answer, hasReadStore: hasWaited && (answer.storeBytes ?? 0) > 0 });
          return undefined;
        }
        if (answer.state === 'gone') return { reason: answer.reason, obstacle: 'unknown-image' };
        if (answer.state === 'refused') return { reason: answer.reason, obstacle: answer.obstacle };
        hasWaited ||= kind !== 'follow';
        progress = nextProgress(progress, answer, clock.now());
      } catch (error) {
        // Keep polling: a single failed call to a busy seeder must not make all hosts fall back to the origin.
        signal?.throwIfAborted();
        reason = `not responding: ${messageOf(error)}`;
        if (!seedersFor(key.ref).includes(seeder)) return { reason, obstacle: 'silent' };
      }
      if (clock.now() - progress.movedAtMs >= stallMs && !isStoreSilent(progress))
        stopReason = { reason, obstacle: 'silent' };
      if (!stopReason) await clock.sleep(backoffMs(polls, FIRST_PAUSE_MS, maxPauseMs), { signal });
    }
    return stopReason;
  } finally {
    ended.abort(new Error('stopped waiting for the seeder'));
    // Send `leave` only when giving up. Once the image is signed, this host still needs the chunks that the seeder
    // retains for it.
    const isSentAway = kind === 'refill' && stopReason?.obstacle === 'not-cached';
    const hasStopped = stopReason !== undefined || errorCode(signal?.reason) === 'SWARM_NOT_SIGNED';
    const isLeaving = kind !== 'follow' && hasStopped && !isSentAway;
    if (isLeaving) askSeeder(seeder, { kind: 'leave', key }, {}).catch(() => {}); // the wait expires if polling stops
  }
}

/**
 * Returns a predicate that tells whether a stalled seeder is waiting for a Glance store that does not respond to this
 * host either.
 */
function watchStore(clock: Clock, { client, stallMs }: SignatureWait, { signal }: Abortable) {
  let silentUntilMs: number | undefined;
  const probe = async (): Promise<void> => {
    const beganMs = clock.now();
    silentUntilMs = Infinity;
    for (let probes = 0; probes < MAX_PROBES; probes += 1) {
      if (await client?.probeStore({ signal })) break;
      await clock.sleep(stallMs, { signal });
    }
    // A slow probe means that the store has only just recovered. Allow more time, because it should soon respond to the
    // seeder too.
    const isRecovery = clock.now() - beganMs >= MAX_PAUSE_MS;
    silentUntilMs = clock.now() + (isRecovery ? stallMs : MAX_PAUSE_MS);
  };
  let probedStallAtMs: number | undefined;
  return ({ answer, answeredAtMs, movedAtMs }: SeederProgress): boolean => {
    if (!client || !answer?.awaitsStore || clock.now() - answeredAtMs >= stallMs) return false;
    if (movedAtMs !== probedStallAtMs && silentUntilMs !== Infinity) probe().catch(() => {}); // rejects only on abort
    probedStallAtMs = movedAtMs;
    return clock.now() < (silentUntilMs ?? 0);
  };
}
