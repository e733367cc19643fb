/** Decides whether a host may keep a private image. The seeder refuses only what Glance confirms as deleted. */
import { isGlanceId, isOfImage } from '@quarry/content';
import type { ImageKey, ImageRef } from '@quarry/content';
import { PresenceCache, type Presence, type PresenceDeps } from './presence-cache.ts';
import { background, findFreshlyListed, type Watch } from './watch-pass.ts';

/** `unknown`: the lease keeps its end. `pending`: the seeder is asking Glance, so the host repeats its request. */
export type LeaseVerdict = 'unknown' | 'renewed' | 'refused' | 'pending';

/**
 * `isProven`: the host has the secret of the image. Without it the verdict is always `unknown`, so a host learns
 * nothing about the images of others.
 */
export type AnswerLease = (key: ImageKey, facts: { readonly isProven: boolean }) => LeaseVerdict;

interface LeaseAnswersDeps extends Pick<PresenceDeps, 'glance'> {
  readonly onHidden: (ref: ImageRef) => void;
}

export function createLeaseAnswers(watch: Watch, { glance, onHidden }: LeaseAnswersDeps): AnswerLease {
  const { table, file, seedService, clock, logger } = watch.deps;
  const isInTable = (key: ImageKey): boolean => {
    const known = table.find(key.ref);
    return known !== undefined && isOfImage(key)(known);
  };
  /** The tombstone also reaches the hosts that have not asked yet. */
  const drop = async (key: ImageKey): Promise<void> => {
    if (!isInTable(key) && !(await seedService.hasSigned(key))) return;
    await seedService.drop(key);
    table.dropped(key.ref);
    await file.save(() => table.state());
  };
  const onDeleted = (key: ImageKey): void => background(watch, drop(key));
  const presences = new PresenceCache({ glance, onDeleted, clock, logger }, watch.closing);

  const decide = (key: ImageKey): LeaseVerdict => {
    // All hosts ask at once after a restart of the seeder. Its first list answers for nearly all images.
    if (watch.everyMs > 0 && !watch.lastPass) return 'pending';
    const listed = findFreshlyListed(watch, key.ref);
    if (listed && isOfImage(key)(listed)) return 'renewed';
    const presence = presences.find(key);
    if (!presence) return 'pending';
    if (presence.kind === 'hidden') onHidden(key.ref);
    return verdictOf(key, presence);
  };

  return (key, { isProven }) => {
    if (!isGlanceId(key.ref) || watch.closing.signal.aborted) return 'unknown';
    if (isProven) return decide(key);
    // An offer has no secret. It ends when the seeder has dropped the deleted image from its table.
    if (isInTable(key)) decide(key);
    return 'unknown';
  };
}

function verdictOf({ hash }: ImageKey, presence: Presence): LeaseVerdict {
  if (presence.kind === 'deleted') return 'refused';
  if (presence.kind === 'hidden') return 'renewed'; // Glance hides only images that exist
  if (presence.kind !== 'present' || presence.hash?.algorithm !== hash.algorithm) return 'unknown';
  // The data of an image never changes, but a new image can get the id of a deleted one.
  return presence.hash.value === hash.value ? 'renewed' : 'refused';
}
