/** Events in a seeder's audit log: joins, approvals, removals, and each private image key issued to a host. */
import type { ImageRef, PeerId } from '@quarry/content';
import { peerOfPublicKey } from '@quarry/network';
import { setRecent } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { ClusterSetting } from '@quarry/tracker';
import type { HostList } from '../cluster/host-list.ts';
import type { HostTable } from '../cluster/host-table.ts';
import type { AuditEvent, AuditLog } from '../control/audit-log.ts';

/** Hosts repeat their requests, so the same host, image and reason is logged only once in this period. */
const REPEAT_AFTER_MS = 86_400_000;
const MAX_REMEMBERED = 16_384;

/**
 * Returns the audit event for a setting that is not yet in the host table, or undefined if only the host's version has
 * changed.
 */
export function eventOfSetting(
  setting: ClusterSetting,
  { entries }: Pick<HostTable, 'entries'>,
): AuditEvent | undefined {
  const { change } = setting;
  if (!('name' in change)) return undefined;
  const who = { via: 'swarm', peer: peerOfPublicKey(setting.issuer) } as const;
  // Record the signing time, because a seeder that was offline or restored from backup learns of the change later.
  const about = { host: change.name, peer: change.peer, signedAt: new Date(setting.issuedAtMs).toISOString() };
  if (change.kind === 'approval') return { action: 'approve', who, what: { ...about, group: change.group } };
  if (change.kind === 'removal') return { action: 'remove', who, what: { ...about, reason: change.reason } };
  const { name, role, zone, address, hasClusterKey } = change;
  const known = entries.get(change.peer);
  if (known?.name === name && known.zone === zone) return undefined;
  return { action: 'join', who, what: { ...about, role, zone, address, hasClusterKey } };
}

interface KeyRecorderDeps {
  readonly self: PeerId;
  readonly audit: Pick<AuditLog, 'note'>;
  readonly hostList: Pick<HostList, 'find'>;
  readonly nameOf: (image: ImageRef) => string;
  readonly clock: Clock;
}

/**
 * Logs that an image's key was issued to a peer. `reason` is `token`, `upload`, `base` (see `withBaseImageKeys`), or the
 * owner of a pin. Never rejects.
 */
export type RecordKey = (peer: PeerId, image: ImageRef, reason: string) => Promise<void>;

export function createKeyRecorder({ self, audit, hostList, nameOf, clock }: KeyRecorderDeps): RecordKey {
  const recordedAtMs = new Map<string, number>();
  return async (peer, image, reason) => {
    const event = `${peer} ${image} ${reason}`;
    if (clock.now() - (recordedAtMs.get(event) ?? -Infinity) < REPEAT_AFTER_MS) return;
    setRecent(recordedAtMs, event, clock.now(), MAX_REMEMBERED);
    const { name: host = '', group = null } = hostList.find(peer) ?? {};
    const what = { host, peer, group, image, imageName: nameOf(image), reason };
    await audit.note({ action: 'key', who: { via: 'swarm', peer: self }, what });
  };
}
