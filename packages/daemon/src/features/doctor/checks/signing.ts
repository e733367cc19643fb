/** Checks for problems that prevent a seeder from signing images or from noticing their deletion. */
import type { Finding } from '@quarry/summaries';
import * as v from 'valibot';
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

/** Requests a Glance API path with this host's token. `body` is the parsed JSON if the status is 200. */
export type RequestGlance = (path: string) => Promise<{ readonly status: number; readonly body: unknown }>;

const OK = 200;
const FORBIDDEN = 403;
const imageList = v.object({ images: v.array(v.object({ owner: v.nullish(v.string()) })) });

const ROLE_ADVICE =
  "Give the seeder's account a dedicated role, and add that role to the Glance policy rules context_is_admin and tasks_api_access (docs/install.md). Then recreate the account's application credential.";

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
  { topic: HIDDEN_TOPIC, check: 'hidden-images', advice: ROLE_ADVICE },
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

/**
 * Determines whether the account can see other projects' private images. Resolves to undefined if Glance's responses
 * are inconclusive.
 *
 * First tries to list tasks, which Glance allows only for the roles in `context_is_admin`. This works even in a cloud
 * without images. However, Glance 25 by default allows it only for `admin`, so if it is forbidden, looks for private
 * images with at least two different owners.
 */
export async function seesOtherProjects(request: RequestGlance): Promise<boolean | undefined> {
  const { status } = await request('/v2/tasks?limit=1');
  if (status !== FORBIDDEN) return status === OK ? true : undefined;
  const list = v.safeParse(imageList, (await request('/v2/images?visibility=private&limit=100')).body);
  if (!list.success) return undefined;
  return new Set(list.output.images.flatMap(({ owner }) => owner ?? [])).size > 1;
}

/** `seesOthers` is the result of `seesOtherProjects`. */
export function checkAccount(seesOthers: boolean | undefined): readonly Finding[] {
  const { ok, warning } = findingsOf('account');
  if (seesOthers === undefined) return [];
  if (seesOthers) return [ok("the seeder's account sees the images of all projects")];
  return [
    warning(
      "the seeder's account does not appear to see other projects' snapshots. Without that access, every unshelve reads the entire snapshot from Glance",
      ROLE_ADVICE,
    ),
  ];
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
