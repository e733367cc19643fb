/** Checks for problems that prevent a seeder from signing images or from noticing their deletion. */
import type { Finding } from '@quarry/summaries';
import {
  CACHE_TOPIC,
  HIDDEN_TOPIC,
  PASSTHROUGH_TOPIC,
  QEMU_IMG_TOPIC,
  UNSIGNED_TOPIC,
  type Warnings,
} from '../../../common/warnings.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';
import { ACCOUNT_ADVICE } from './account.ts';

/** The daemon warnings that are also reported as findings, with the advice for each. */
const ADVICE = [
  {
    topic: QEMU_IMG_TOPIC,
    check: 'raw-images',
    advice: 'The seeder checks again every minute. If no host needs raw images, set seeder.rawImages = false.',
  },
  {
    topic: UNSIGNED_TOPIC,
    check: 'signatures',
    advice:
      'Hosts share only images that a seeder has signed. Check that a seeder is running, that its origin is Glance, and that "quarry watch --stage skipped" on the seeder does not list the image.',
  },
  { topic: HIDDEN_TOPIC, check: 'hidden-images', advice: ACCOUNT_ADVICE },
  {
    topic: PASSTHROUGH_TOPIC,
    check: 'passthrough',
    advice: 'See "When Quarry is down" in docs/reference/openstack.md.',
  },
  {
    topic: CACHE_TOPIC,
    check: 'cache',
    advice: 'Fix the disk that holds node.dataDirectory. Quarry resumes using the disk as soon as it works.',
  },
] as const;

export function checkWarnings(warnings: Pick<Warnings, 'find'>): readonly Finding[] {
  return ADVICE.flatMap(({ topic, check, advice }) => {
    const message = warnings.find(topic);
    return message === undefined ? [] : [{ ...findingsOf(check).warning(message, advice), topic }];
  });
}

export async function checkDeletions({ config, role }: ExaminedHost): Promise<readonly Finding[]> {
  if (role !== 'seeder' || config.origin.kind !== 'glance' || config.watch.everyMs > 0) return [];
  return [
    findingsOf('deletions').warning(
      'this seeder does not poll Glance, because watch.everyMs is 0. Deleted images remain on the hosts unless they were deleted through a gateway',
      'Set watch.everyMs = "1m", and restart the seeder.',
    ),
  ];
}
