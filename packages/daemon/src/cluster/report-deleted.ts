import type { ImageKey } from '@quarry/content';
import type { SeederCalls } from '@quarry/download';
import type { Logger } from '@quarry/runtime';

/** Each seeder then asks Glance, and has all hosts delete the image. One that misses this finds it in its next list. */
export function reportDeleted(
  { swarm, logger }: { readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'>; readonly logger: Logger },
  key: ImageKey,
): void {
  const logMiss = (error: unknown): void => logger.debug('a seeder missed a deletion', { error });
  for (const seeder of swarm.seedersFor(key.ref)) swarm.askSeeder(seeder, { kind: 'deleted', key }, {}).catch(logMiss);
}
