/**
 * The guest views that this seeder keeps for hosts with an incomplete lazy file. Each reference of a host is a pin in
 * the store, so it survives a restart, eviction and the deletion of the image. The record goes with the image: only
 * hosts that have the manifest already can still read the chunks.
 */
import { imageOfGuestView, isGuestView } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, Manifest, PackId } from '@quarry/content';
import type { FoundManifest } from '@quarry/download';
import { isAllPresent, removeUnnamedPacks } from '@quarry/image';
import { createSemaphore } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { textAs, tryJson } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { claimOf } from '../cluster/guest-view-calls.ts';
import type { GuestViewHandlers } from '../cluster/guest-view-calls.ts';
import type { ViewClaim } from '../cluster/peer-call-messages.ts';
import type { Warnings } from '../common/warnings.ts';
import { openForeignPacks } from './foreign-packs.ts';
import type { ForeignPacksDeps } from './foreign-packs.ts';
import { HOST_PIN } from './store-budget.ts';

export interface KeptViewsDeps extends ForeignPacksDeps {
  readonly catalog: ImageCatalog;
  /** Signed manifests that are not in the catalog, and into whose packs this seeder has copied its own chunks. */
  readonly restored: () => readonly FoundManifest[];
  readonly hasLostRecords: () => boolean;
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly warnings: Warnings;
}

interface Reference extends ViewClaim {
  readonly peer: string;
  readonly machine: string;
  /** The day of the last renewal, counted from 1970. */
  readonly day: number;
}

const referenceSchema: Schema<Reference> = v.looseObject({
  ...v.entriesFromList(['token', 'peer', 'machine'], v.string()),
  ref: textAs<ImageRef>(),
  day: v.number(),
});

const DAY_MS = 86_400_000;
/** A host that is off for longer loses the disks of its lazy instances, if their image was deleted meanwhile. */
const KEEP_DAYS = 7;
/** Also the time that hosts have for their renewals after this seeder was off. */
const SWEEP_EVERY_MS = 3_600_000;
/** Maximum number of references of one machine. A host can make any number of identities. */
const MAX_REFERENCES = 1024;

export async function openKeptViews(
  deps: KeptViewsDeps,
  lifecycle: Lifecycle,
): Promise<GuestViewHandlers['onKeepView']> {
  const { store, catalog, clock, logger } = deps;
  const references = new Map<string, Reference & { readonly packs: readonly PackId[] }>();
  for (const [reason, packs] of await store.pins()) {
    if (!reason.startsWith(HOST_PIN)) continue;
    const reference = tryJson(referenceSchema, reason.slice(HOST_PIN.length));
    if (reference) references.set(reason, { ...reference, packs });
    else logger.warn('cannot read the pin of a guest view, so its data stays in the store', { packs: packs.length });
  }
  const copyForeignPacks = openForeignPacks(deps, lifecycle);
  const changing = createSemaphore(1);
  const today = (): number => Math.floor(clock.wallMs() / DAY_MS);
  const isUnnamed = async ({ ref, token }: ViewClaim): Promise<boolean> =>
    !(await catalog.findRecords(ref)).some((record) => claimOf(record).token === token);

  const remove = async (which: (reference: Reference) => boolean): Promise<void> => {
    let mayBeUnused = false;
    for (const [reason, reference] of references) {
      if (!which(reference)) continue;
      await store.unpin(reason);
      references.delete(reason);
      mayBeUnused ||=
        !references.values().some(({ token }) => token === reference.token) && (await isUnnamed(reference));
    }
    if (mayBeUnused && !deps.hasLostRecords()) await removeUnnamedPacks(deps);
  };
  const add = async (reference: Reference): Promise<boolean> => {
    const { token, peer, machine, day } = reference;
    const isOwn = (other: Reference): boolean => other.token === token && other.peer === peer;
    const all = [...references.values()];
    if (all.some((other) => isOwn(other) && other.day === day)) return true;
    if (!all.some(isOwn) && all.filter((other) => other.machine === machine).length >= MAX_REFERENCES) return false;
    // A host with the token may also join after the deletion, because it can have a new identity.
    const packs = all.find((other) => other.token === token)?.packs ?? (await findPacks(deps, reference));
    if (!packs) return false;
    const reason = HOST_PIN + JSON.stringify(reference);
    await store.pin(packs, reason);
    references.set(reason, { ...reference, packs });
    const isLost = packs.some((pack) => !store.present(pack)); // deleted while the pin was written
    await remove((other) => isOwn(other) && (other.day !== day || (isLost && !all.some(isOwn))));
    return !isLost;
  };
  const sweep = async (): Promise<void> => {
    await remove(({ day }) => today() - day > KEEP_DAYS);
    const deleted: Reference[] = [];
    for (const reference of references.values())
      if ((await catalog.findRecords(reference.ref)).length === 0) deleted.push(reference);
    deps.warnings.set('kept-views', deleted.length > 0 ? describeKept(deleted, deps.hostNames()) : undefined);
  };
  const sweepLater = (): (() => void) =>
    clock.after(SWEEP_EVERY_MS, () => {
      cancel = sweepLater();
      changing.run(sweep).catch((error: unknown) => logger.error('the regular check of images failed', { error }));
    });
  let cancel = sweepLater();
  lifecycle.onClose('guest views that are kept for hosts', () => changing.run(async () => cancel()));

  return async ({ ref, token, isRelease }, { peer, machine }) => {
    const isNew = !isRelease && !references.values().some((other) => other.token === token);
    if (isNew) await copyForeignPacks((await findWhole(deps, { ref, token }))?.packs ?? []);
    return await changing.run(async () => {
      if (!isRelease) return await add({ ref, token, peer, machine, day: today() });
      await remove((other) => other.token === token && other.peer === peer);
      return false;
    }, lifecycle);
  };
}

/** Undefined unless this seeder has the whole view, and can keep it when the image is deleted. */
async function findPacks(deps: KeptViewsDeps, claim: ViewClaim): Promise<readonly PackId[] | undefined> {
  const packs = (await findWhole(deps, claim))?.packs;
  return packs?.some((pack) => deps.store.isInForeignFile?.(pack)) ? undefined : packs;
}

async function findWhole(
  { store, catalog, restored }: KeptViewsDeps,
  { ref, token }: ViewClaim,
): Promise<Manifest | undefined> {
  if (!isGuestView(ref)) return undefined;
  const isMeant = (record: ImageRecord): boolean => record.ref === ref && claimOf(record).token === token;
  const record = (await catalog.findRecords(ref)).find(isMeant);
  const manifest = record
    ? await catalog.findManifest(record.manifest)
    : restored().find((copy) => isMeant(copy.record))?.manifest;
  return manifest && isAllPresent(store, manifest, { from: 0, to: manifest.imageBytes }) ? manifest : undefined;
}

function describeKept(references: readonly Reference[], names: ReadonlyMap<string, string>): string {
  const list = (items: readonly (string | ImageRef | undefined)[]): string => {
    const unique = [...new Set(items)];
    return unique.slice(0, 5).join(', ') + (unique.length > 5 ? ` and ${unique.length - 5} more` : '');
  };
  const images = list(references.map(({ ref }) => imageOfGuestView(ref)));
  const hosts = list(references.map(({ peer }) => names.get(peer) ?? peer));
  return `this seeder still stores data of deleted images (${images}), because lazy base files on ${hosts} are incomplete. Run "quarry status" there`;
}
