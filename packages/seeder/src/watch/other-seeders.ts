/** Seeders partition the signing work by image ID, and each adopts the manifests that the others have signed. */
import type { ImageKey, PeerId } from '@quarry/content';
import type { SeederCalls, SignRequest } from '@quarry/download';
import type { Abortable, Logger } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';

export interface SeedersDeps {
  readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'>;
  readonly self: { readonly peer: PeerId };
  readonly logger: Logger;
}

/**
 * Whether a seeder that precedes this one in the image's seeder order is about to sign the image. With `isAwaited`,
 * that seeder is asked to prioritize it.
 * @throws SeederError SEEDER_READ_INTERRUPTED if that seeder has given up after interrupted reads, which this seeder
 *   must not repeat in the background
 */
export async function isSignedEarlier(
  { swarm, self }: SeedersDeps,
  key: ImageKey,
  { isAwaited, ...options }: Abortable & { readonly isAwaited: boolean },
): Promise<boolean> {
  const kind = isAwaited ? 'await' : 'follow';
  for (const seeder of swarm.seedersFor(key.ref)) {
    if (seeder === self.peer) break;
    // Assume that an unresponsive seeder is busy. One that has actually failed is soon removed from the cluster
    // membership.
    const answer = await swarm.askSeeder(seeder, { kind, key }, options).catch(() => undefined);
    if (!answer || answer.state === 'working') return true;
    if (answer.state === 'signed') return false;
    if (answer.obstacle === 'read-failed' && !isAwaited)
      throw new SeederError('SEEDER_READ_INTERRUPTED', `another seeder ${answer.reason}`, {
        details: { lostResponses: 2 },
      });
  }
  return false;
}

/** Returns the allowances for background reads of an image that the other seeders have spent, as far as they respond. */
export async function findSpentElsewhere(
  { swarm, self }: SeedersDeps,
  key: ImageKey,
  options: Abortable,
): Promise<readonly string[]> {
  const others = swarm.seedersFor(key.ref).filter((seeder) => seeder !== self.peer);
  const request = { kind: 'follow', key, asksForAllowances: true } as const;
  const answers = await Promise.allSettled(others.map((seeder) => swarm.askSeeder(seeder, request, options)));
  options.signal.throwIfAborted();
  return answers.flatMap((answer) => (answer.status === 'fulfilled' ? (answer.value.spentAllowances ?? []) : []));
}

/** Asks the other seeders to adopt an image instead of reading it in the background. Never rejects. */
export async function requestAdoption(
  { swarm, self, logger }: SeedersDeps,
  { key, wasReadInBackground }: Pick<SignRequest, 'key' | 'wasReadInBackground'>,
  options: Abortable,
): Promise<void> {
  const logFailure = (error: unknown): void =>
    logger.debug('failed to send an adoption request to another seeder', { image: key.ref, error });
  const others = swarm.seedersFor(key.ref).filter((seeder) => seeder !== self.peer);
  const request = { kind: 'adopt', key, wasReadInBackground } as const;
  await Promise.all(others.map((seeder) => swarm.askSeeder(seeder, request, options).catch(logFailure)));
}
