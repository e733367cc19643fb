import type { Finding } from '@quarry/summaries';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

/** Checks that a seeder can notice the deletion of images. */
export async function checkDeletions({ config, role }: ExaminedHost): Promise<readonly Finding[]> {
  if (role !== 'seeder' || config.origin.kind !== 'glance' || config.watch.everyMs > 0) return [];
  return [
    findingsOf('deletions').warning(
      'this seeder does not poll Glance, because watch.everyMs is 0. Deleted images remain on the hosts unless they were deleted through a gateway',
      'Set watch.everyMs = "1m", and restart the seeder.',
    ),
  ];
}
