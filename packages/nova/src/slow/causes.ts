/**
 * The causes of slow unshelves, each with its fix. The keys are used as metric labels and are listed in
 * docs/troubleshooting.md.
 */
import type { SlowUnshelve } from '@quarry/download/history';
import type { GlanceImage } from '@quarry/gateway';
import { codesOf, isCertificateError, isCodedError, messageOf } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import { isNovaBusy } from '../nova-error.ts';
import { REJECTION_ADVICE, type WriterStatus, type Unconfirmed } from '../writer/disk-writer.ts';

export const FIXES = {
  'turned-off': 'Run "quarry join --fast-unshelve" on this host, with a token from "quarry join --show" on a seeder.',
  'nova-url':
    'Set nova.url to the address shown by "openstack endpoint list --service nova", up to and including "/v2.1", and check that the Nova API works.',
  'nova-busy': 'If this happens often, check the load on the Nova API and the log of its proxy.',
  'nova-certificate':
    "Add the Nova API's CA certificate to origin.caFile or, if that is not set, to this host's trust store. The API's certificate must be valid for the host name in nova.url.",
  'nova-access':
    'Check that nova.url belongs to this region, that Keystone accepts tokens for Nova, and that the os_compute_api:servers:show policy allows every user who can unshelve.',
  'nova-token': 'No action needed. If this happens often, raise [token] expiration in keystone.conf.',
  'nova-settings': 'Remove this setting from nova.conf unless you need it.',
  'nova-rejects': REJECTION_ADVICE as string,
  'host-name':
    'Start the disk writer with "--nova-set host=NAME", where NAME is this host\'s name in "openstack compute service list".',
  'instances-path':
    'Set both nova.instancesPath and the disk writer\'s "--nova-set instances_path=PATH" to Nova\'s instances directory. The daemon needs read access to _base in that directory.',
  writer:
    'Run "systemctl enable --now quarry-writer.socket", and check that nova.writer points to that socket. For the log, run "journalctl -u quarry-writer".',
  'seeder-down':
    'Start a seeder. If one is already running, run "quarry doctor" on this host to see why it cannot be used.',
  'seeder-busy': 'If this happens often, add a seeder or raise the rate limit for reads from Glance.',
  'seeder-account':
    'Give the seeder valid credentials for an account that can read the images of all projects (docs/reference/openstack.md).',
  'seeder-settings':
    'Run "quarry doctor" on the seeder. The seeder requires qemu-img, seeder.rawImages = true, and correct values for origin.url and origin.caFile.',
  'seeder-refused':
    'Run "quarry watch --stage skipped" on the seeder, and check the seeder\'s rules, cache.maxBytes and log.',
  'not-cached':
    'No action needed. To speed up a planned unshelve of old snapshots, prefetch them first (docs/planning.md).',
  'not-ready':
    'Run "quarry status" on a seeder to see which snapshots and base images are missing from the hosts, and how to fix that.',
  network: 'Run "quarry doctor" on this host, and check that the other hosts and Glance are working.',
  'glance-limit': 'If this happens often, raise the rate limit in front of Glance (docs/reference/openstack.md).',
  'host-disk': 'Free some space on this host, or repair its disk. Run "quarry doctor" to check the disk.',
  snapshot: 'No action needed. This affects only this snapshot.',
  'base-image':
    'No action needed, but this can affect every unshelve of an instance that was created from this base image.',
  'earlier-failure':
    'Fix the earlier failure if it persists. Quarry tries to prepare this snapshot again after an hour.',
  other: 'If this happens often, run "quarry doctor" on this host.',
} as const;

type SlowCause = keyof typeof FIXES;

export function slowBecause(cause: SlowCause, reason: string, warns?: SlowUnshelve['warns']): SlowUnshelve {
  return { cause, reason, fix: FIXES[cause], warns };
}

/**
 * Summarizes the settings that an operator would change to fix a slow unshelve, so that such a change can be detected.
 */
export function describeSetup({ url }: Pick<NovaApi, 'url'>, { host, baseDirectory }: WriterStatus): string {
  return [url, host, baseDirectory].join(' ');
}

/** Thrown when a disk cannot be prepared and the cause is already known. */
export class ObstacleError extends Error {
  readonly slow: SlowUnshelve;

  constructor(slow: SlowUnshelve) {
    super(slow.reason);
    this.slow = slow;
  }
}

type Kind = readonly [cause: SlowCause, warns?: SlowUnshelve['warns']];

/**
 * Maps error codes to causes, and the first match wins. A stopped disk writer or a broken network raises no warning
 * here, because `quarry doctor` detects both the problem and its resolution directly.
 */
const BY_CODE: readonly (readonly [RegExp, Kind])[] = [
  [/^WRITER_SETTING_REFUSED$/, ['nova-settings']],
  [/^WRITER_UNREACHABLE$/, ['writer']],
  [/^WRITER_(FAILED|NO_DOWNLOAD|BAD_REQUEST)$/, ['writer', 'if-repeated']],
  [/^(IMAGE_NO_SPACE|WRITER_DISK_FULL|ENOSPC|EIO|CACHE_\w+)$/, ['host-disk', 'if-repeated']],
  [/^GATEWAY_THROTTLED$/, ['glance-limit', 'if-repeated']],
  [/^EACCES$/, ['instances-path']],
  [/^SWARM_CACHE_MISS$/, ['not-cached']],
  [/^(IMAGE_CHUNKS_ABSENT|IMAGE_UNKNOWN_LAYOUT|SWARM_NO_SOURCE)$/, ['not-ready']],
  [/^(IMAGE_STALLED|SWARM_PARTITIONED|GATEWAY_GLANCE_UNREACHABLE|ORIGIN_RETRIES_EXHAUSTED)$/, ['network']],
];

/** Maps each `SeederObstacle` to a cause. */
const BY_SEEDER: ReadonlyMap<unknown, Kind> = new Map<unknown, Kind>([
  ['silent', ['seeder-down']],
  ['busy', ['seeder-busy']],
  ['account', ['seeder-account', 'at-once']],
  ['forbidden', ['seeder-account', 'if-repeated']],
  ['origin', ['seeder-settings']],
  ['no-raw-images', ['seeder-settings', 'at-once']],
  // This warning is raised only if the download then succeeds. In that case Glance does have the snapshot, so the
  // seeder must be querying a different Glance.
  ['unknown-image', ['seeder-settings', 'at-once']],
  ['image', ['snapshot']],
  ['too-large', ['snapshot']],
]);

const MAY_BE_INHERITED =
  'No action needed, but if the disk inherited this from its base image, it affects every unshelve of every instance that was created from that image.';

/** `obstacle` may be an unknown value, because it comes from a seeder that may run a different version. */
export function slowBySeeder(obstacle: unknown, reason: string): SlowUnshelve {
  const [cause, warns] = BY_SEEDER.get(obstacle) ?? ['seeder-refused', 'if-repeated'];
  const slow = slowBecause(cause, reason, warns);
  return obstacle === 'image' ? { ...slow, fix: MAY_BE_INHERITED } : slow;
}

/**
 * Classifies a snapshot from which no disk can be prepared. Nova gives a snapshot its base image's format if that is AMI
 * (`_create_snapshot_metadata` in the libvirt driver), and otherwise the host's own format.
 */
export function slowByDisk({ diskFormat }: Pick<GlanceImage, 'diskFormat'>, reason: string): SlowUnshelve {
  if (diskFormat !== 'ami') return slowBecause('snapshot', reason);
  return {
    ...slowBecause('base-image', "the base image's format is ami, which Nova also gives to its instances' snapshots"),
    fix: 'This affects every unshelve of every instance that was created from this base image. To avoid it, create instances from a qcow2 or raw image of a whole disk.',
  };
}

const RAISE_MEMORY = 'To prepare disks of this size, raise both limits with "systemctl edit quarry-node".';

/** Classifies an error from a plan or a preparation. */
export function slowByError(error: unknown): SlowUnshelve {
  if (error instanceof ObstacleError) return error.slow;
  if (isCodedError(error) && error.code === 'SWARM_NOT_SIGNED')
    return slowBySeeder(error.details.obstacle, error.message);
  const reason = messageOf(error);
  const codes = codesOf(error);
  if (codes.includes('IMAGE_TOO_LARGE')) return { ...slowBecause('snapshot', reason), fix: RAISE_MEMORY };
  const [cause, warns] = BY_CODE.find(([pattern]) => codes.some((code) => pattern.test(code)))?.[1] ?? ['other'];
  return slowBecause(cause, reason, warns);
}

/**
 * Attributes an error to the base image. Users choose a snapshot's base image and can delete it at any time, so errors
 * specific to that image never raise a warning.
 */
export function asErrorOfBaseImage(error: unknown): unknown {
  const slow = slowByError(error);
  const reason = `the base image cannot be used: ${slow.reason}`;
  if (slow.fix === RAISE_MEMORY) return new ObstacleError({ ...slow, reason });
  if (['other', 'snapshot'].includes(slow.cause)) return new ObstacleError(slowBecause('base-image', reason));
  return slow.cause.startsWith('seeder-') ? new ObstacleError({ ...slow, reason, warns: undefined }) : error;
}

const UNAUTHORIZED = 401;
const FORBIDDEN = 403;

/**
 * Classifies an unshelve in which the disk writer could not query the Nova API, so that Nova created the disk itself.
 * The daemon had already queried the same API with the same user's token.
 */
export function slowByUnconfirmed({ kind, reason }: Unconfirmed): SlowUnshelve {
  const cause = ({ token: 'nova-token', busy: 'nova-busy', other: 'writer' } as const)[kind];
  return slowBecause(
    cause,
    `the disk writer could not query the Nova API, so Nova had to create the disk itself: ${reason}`,
  );
}

/** Classifies an error from `NovaApi`. */
export function slowByNovaError(error: unknown): SlowUnshelve {
  const reason = messageOf(error);
  const status = isCodedError(error) ? error.details.status : undefined;
  if (isNovaBusy(error)) return slowBecause('nova-busy', reason, 'if-repeated');
  if (status === FORBIDDEN)
    return slowBecause('nova-access', `${reason}: Nova's policy forbids the request`, 'at-once');
  // Do not warn immediately, because users can revoke or restrict their own tokens.
  if (status === UNAUTHORIZED) return slowBecause('nova-access', `${reason}: Nova rejects the token`, 'if-repeated');
  if (status !== undefined) return slowBecause('nova-url', reason, 'if-repeated');
  if (isCertificateError(error))
    return slowBecause('nova-certificate', `this host does not trust the certificate of the Nova API: ${reason}`);
  return slowBecause('nova-url', reason);
}
