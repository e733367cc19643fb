/**
 * The causes of slow unshelves, each with its fix. The keys are used as metric labels and are listed in
 * docs/troubleshooting.md.
 */
import type { SlowUnshelve } from '@quarry/download/records';
import { codesOf, isCertificateError, isCodedError, messageOf } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import { isNovaBusy } from '../nova-error.ts';
import type { WriterStatus, Unconfirmed } from '../writer/disk-writer.ts';

export const FIXES = {
  'turned-off': 'Run "quarry join --fast-unshelve" on this host.',
  'nova-url':
    'Set nova.url to the address that "openstack endpoint list --service nova" shows, up to "/v2.1", and check that the Nova API works.',
  'nova-busy': 'If this happens often, check the load of the Nova API, and the log of its proxy.',
  'nova-certificate':
    'Add the certificate authority of the Nova API to origin.caFile, or let this host trust it. The certificate must be valid for the name in nova.url.',
  'nova-access':
    'Check that nova.url belongs to this region, that Keystone accepts tokens for Nova, and that the policy os_compute_api:servers:show allows each user who may unshelve.',
  'nova-token': 'Nothing needs a repair. If this happens often, raise [token] expiration in keystone.conf.',
  'nova-settings': 'Remove this setting from nova.conf, unless you need it.',
  'host-name':
    'Start the writer with "--nova-set host=NAME", and the name that "openstack compute service list" shows for this host.',
  'instances-path':
    'Set nova.instancesPath, and "--nova-set instances_path=PATH" of the writer, to the directory of instances. The daemon must be allowed to read _base in it.',
  writer:
    'Run "systemctl enable --now quarry-writer.socket", and check that nova.writer names its socket. The log is in "journalctl -u quarry-writer".',
  'seeder-down': 'Start a seeder. If one runs, "quarry doctor" on this host shows why it cannot be used.',
  'seeder-busy': 'If this happens often, add a seeder, or raise the limit on reads from Glance.',
  'seeder-account':
    'Give the seeder valid credentials of an account that may read the images of all projects (docs/reference/openstack.md).',
  'seeder-settings':
    'Run "quarry doctor" on the seeder. It needs qemu-img, seeder.rawImages = true, and the right origin.url and origin.caFile.',
  'seeder-refused':
    'Run "quarry watch --stage skipped" on the seeder. Check its rules, its cache.maxBytes and its log.',
  'not-ready':
    'Run "quarry status" on a seeder. It shows which snapshots and base images the hosts lack, and what to do about it.',
  network: 'Run "quarry doctor" on this host, and check that the other hosts and Glance work.',
  'host-disk': 'Free some space on this host, or repair its disk. "quarry doctor" examines it.',
  snapshot: 'Nothing needs a repair. Only this snapshot is affected.',
  'base-image': 'Nothing needs a repair. Only snapshots that name this base image are affected.',
  'earlier-failure': 'Repair that failure if it lasts. Quarry tries this snapshot again after an hour.',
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
  [/^EACCES$/, ['instances-path']],
  [/^(IMAGE_CHUNKS_ABSENT|IMAGE_UNKNOWN_LAYOUT|SWARM_NO_SOURCE)$/, ['not-ready']],
  [/^(IMAGE_STALLED|SWARM_PARTITIONED|GATEWAY_GLANCE_UNREACHABLE)$/, ['network']],
];

/** Maps each `SeederObstacle` to a cause. */
const BY_SEEDER: ReadonlyMap<unknown, Kind> = new Map<unknown, Kind>([
  ['silent', ['seeder-down']],
  ['busy', ['seeder-busy']],
  ['account', ['seeder-account', 'at-once']],
  ['forbidden', ['seeder-account', 'if-repeated']],
  ['origin', ['seeder-settings']],
  ['no-raw-images', ['seeder-settings', 'at-once']],
  // Only a successful download raises a warning. Glance evidently has the snapshot in that case, so the seeder must be
  // querying a different Glance.
  ['unknown-image', ['seeder-settings', 'at-once']],
  ['image', ['snapshot']],
]);

/** `obstacle` may be an unknown value, because it comes from a seeder that may run a different version. */
export function slowBySeeder(obstacle: unknown, reason: string): SlowUnshelve {
  const [cause, warns] = BY_SEEDER.get(obstacle) ?? ['seeder-refused', 'if-repeated'];
  return slowBecause(cause, reason, warns);
}

/** Classifies an error from a plan or a preparation. */
export function slowByError(error: unknown): SlowUnshelve {
  if (error instanceof ObstacleError) return error.slow;
  if (isCodedError(error) && error.code === 'SWARM_NOT_SIGNED')
    return slowBySeeder(error.details.obstacle, error.message);
  const reason = messageOf(error);
  const codes = codesOf(error);
  const [cause, warns] = BY_CODE.find(([pattern]) => codes.some((code) => pattern.test(code)))?.[1] ?? ['other'];
  return slowBecause(cause, reason, warns);
}

/**
 * Attributes an error to the base image. Users choose a snapshot's base image and can delete it at any time, so errors
 * specific to that image never raise a warning.
 */
export function asErrorOfBaseImage(error: unknown): unknown {
  const slow = slowByError(error);
  const reason = `its base image cannot be used: ${slow.reason}`;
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
  return slowBecause(cause, `the writer could not ask the Nova API, so Nova had to make the disk itself: ${reason}`);
}

/** Classifies an error from `NovaApi`. */
export function slowByNovaError(error: unknown): SlowUnshelve {
  const reason = messageOf(error);
  const status = isCodedError(error) ? error.details.status : undefined;
  if (isNovaBusy(error)) return slowBecause('nova-busy', reason, 'if-repeated');
  if (status === FORBIDDEN) return slowBecause('nova-access', `${reason}: its policy forbids that`, 'at-once');
  // Do not warn immediately, because users can revoke or restrict their own tokens.
  if (status === UNAUTHORIZED) return slowBecause('nova-access', `${reason}: it rejects the token`, 'if-repeated');
  if (status !== undefined) return slowBecause('nova-url', reason, 'if-repeated');
  if (isCertificateError(error))
    return slowBecause('nova-certificate', `this host does not trust the certificate of the Nova API: ${reason}`);
  return slowBecause('nova-url', reason);
}
