/** Seeders divide the signing by the ids of the images. Each adopts what the others have signed. */
import type { ImageKey, PeerId } from '@quarry/content';
import type { SeederCalls, SignRequest } from '@quarry/download';
import type { Abortable, Logger } from '@quarry/runtime';

export interface SeedersDeps {
  readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'>;
  readonly self: { readonly peer: PeerId };
  readonly logger: Logger;
}

/** Whether a seeder that hosts ask before this one is about to sign the image. `isAwaited` makes it hurry. */
export async function isSignedEarlier(
  { swarm, self }: SeedersDeps,
  key: ImageKey,
  { isAwaited, ...options }: Abortable & { readonly isAwaited: boolean },
): Promise<boolean> {
  const kind = isAwaited ? 'await' : 'follow';
  for (const seeder of swarm.seedersFor(key.ref)) {
    if (seeder === self.peer) break;
    // A member that does not answer is busy. One that has failed soon stops being a member.
    const { state } = await swarm.askSeeder(seeder, { kind, key }, options).catch(() => ({ state: 'working' }));
    if (state === 'working' || state === 'signed') return state === 'working';
  }
  return false;
}

/** Asks the other seeders to adopt a private image, and not to read it unasked. Never rejects. */
export async function requestAdoption(
  { swarm, self, logger }: SeedersDeps,
  { key, wasReadInBackground }: Pick<SignRequest, 'key' | 'wasReadInBackground'>,
  options: Abortable,
): Promise<void> {
  const logFailure = (error: unknown): void =>
    logger.debug('a seeder did not take a report', { image: key.ref, error });
  const others = swarm.seedersFor(key.ref).filter((seeder) => seeder !== self.peer);
  const request = { kind: 'adopt', key, wasReadInBackground } as const;
  await Promise.all(others.map((seeder) => swarm.askSeeder(seeder, request, options).catch(logFailure)));
}
