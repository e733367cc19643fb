/**
 * Decides whether to renew a host's lease on an image. For a private image, renewal is refused only if Glance confirms
 * that the image was deleted. A public image must also still be public.
 */
import { isGlanceId, isOfImage, publicScope } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef } from '@quarry/content';
import { isPurged } from '../purged-images.ts';
import { isPrivate } from '../watch-state.ts';
import { PresenceCache, type Presence, type PresenceDeps } from './presence-cache.ts';
import { background, findFreshlyListed, withdraw, type Watch } from './watch-poll.ts';

/**
 * If the verdict is `unknown`, the lease keeps its current expiry time. `pending` means that the seeder is still
 * querying Glance and the host should retry. `purged` refuses the lease unless another seeder, on which an operator has
 * restored the image, renews it.
 */
export type LeaseVerdict = 'unknown' | 'renewed' | 'refused' | 'pending' | 'purged';

/**
 * `isProven` means that the host has proved that it knows the image's secret. Without that proof the verdict is always
 * `unknown`, so that a host learns nothing about images that it cannot access. For a public image, the proof is
 * `publicRecord`: a record of the image or its raw image that a seeder has signed.
 */
export type LeaseHandler = (
  key: ImageKey,
  facts: { readonly isProven: boolean; readonly publicRecord?: ImageRecord | undefined },
) => LeaseVerdict;

interface LeaseHandlerDeps extends Pick<PresenceDeps, 'glance'> {
  readonly onHidden: (ref: ImageRef) => void;
}

export function createLeaseHandler(watch: Watch, { glance, onHidden }: LeaseHandlerDeps): LeaseHandler {
  const { table, seedService, clock, logger } = watch.deps;
  const isInTable = (key: ImageKey): boolean => {
    const known = table.find(key.ref);
    return known !== undefined && isOfImage(key)(known);
  };
  /** Drops a deleted image. Its tombstone also reaches hosts that have not tried to renew their lease yet. */
  const drop = async (key: ImageKey): Promise<void> => {
    if (!isInTable(key) && !(await seedService.hasSigned(key))) return;
    await seedService.drop(key);
    table.dropped(key.ref);
    await watch.noteChanges(1);
  };
  const onDeleted = (key: ImageKey): void => background(watch, drop(key));
  const presences = new PresenceCache({ glance, onDeleted, clock, logger }, watch.closing);

  const decide = (key: ImageKey): LeaseVerdict => {
    const listed = findFreshlyListed(watch, key.ref);
    if (listed && isOfImage(key)(listed)) return 'renewed';
    const presence = presences.find(key);
    if (!presence) return 'pending';
    if (presence.kind === 'hidden') onHidden(key.ref);
    return verdictOf(key, presence);
  };

  const decidePublic = (key: ImageKey, record: ImageRecord): LeaseVerdict => {
    if (seedService.isTombstoned(record)) return 'refused';
    const listed = findFreshlyListed(watch, key.ref);
    if (listed?.dedupScope === publicScope && isOfImage(key)(listed)) return 'renewed';
    const presence = presences.find(key, { wasPublic: true });
    if (!presence) return 'pending';
    if (presence.kind === 'present' && presence.isPublic && presence.hash?.value === key.hash.value) return 'renewed';
    // While deletions are suspended, Glance may have lost its database.
    if (presence.kind === 'failed' || (presence.kind === 'absent' && watch.suspended && isInTable(key)))
      return 'unknown';
    background(watch, withdraw(watch, key));
    return 'refused';
  };
  /** Catches the records that a host cannot match to a purge: those signed later, or for a previous owner. */
  const isErased = ({ ref }: ImageKey): boolean => {
    const known = table.find(ref);
    return known?.purge?.isNamed === true && isPrivate(known) && isPurged(known);
  };

  return (key, { isProven, publicRecord }) => {
    if (!isGlanceId(key.ref) || watch.closing.signal.aborted) return 'unknown';
    if (publicRecord) return decidePublic(key, publicRecord);
    if (isProven) return isErased(key) ? 'purged' : decide(key);
    // A host that has only offered an image does not have its secret. Check for deletion anyway, because dropping a
    // deleted image from the table is what withdraws the offer.
    if (isInTable(key)) decide(key);
    return 'unknown';
  };
}

function verdictOf({ hash }: ImageKey, presence: Presence): LeaseVerdict {
  if (presence.kind === 'deleted') return 'refused';
  if (presence.kind === 'hidden') return 'renewed'; // a hidden image still exists in Glance
  if (presence.kind !== 'present' || presence.hash?.algorithm !== hash.algorithm) return 'unknown';
  // An image's data never changes, but a new image can reuse the ID of a deleted one.
  return presence.hash.value === hash.value ? 'renewed' : 'refused';
}
