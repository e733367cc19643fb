import type { ImageKey } from '@quarry/content';
import type { SeederCalls } from '@quarry/download';
import type { Logger } from '@quarry/runtime';

/**
 * Notifies the seeders that an image was deleted. Each seeder confirms this with Glance and then tells all hosts to
 * delete the image. A seeder that misses the notification detects the deletion on its next poll of the image list.
 */
export function reportDeleted(
  { swarm, logger }: { readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'>; readonly logger: Logger },
  key: ImageKey,
): void {
  const logMiss = (error: unknown): void => logger.debug('cannot notify a seeder of a deleted image', { error });
  for (const seeder of swarm.seedersFor(key.ref)) swarm.askSeeder(seeder, { kind: 'deleted', key }, {}).catch(logMiss);
}
