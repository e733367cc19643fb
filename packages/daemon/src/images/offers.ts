/**
 * Offers images to the seeders for signing. A node offers every record in its catalog that no seeder has signed: its
 * own records for uploads that it has chunked, and all records signed under a previous cluster key. An unsigned record
 * survives restarts and keeps its packs in the cache, but no host trusts it. The offer ends once a seeder has signed
 * the image.
 */
import { asImage, fullChunkSet, limits, imageKeyOf, isOwnRecord, publicScope } from '@quarry/content';
import type { ImageKey, ImageRecord, Manifest, PackId, Signer } from '@quarry/content';
import { addSharedPacks, fillFromManifest, findManifest, isTrusted, openImageFile } from '@quarry/download';
import type { DownloadDeps, SeederCalls, SignAnswer, SignRequest } from '@quarry/download';
import type { Downloads } from '@quarry/download/history';
import { isAllPresent, rangeOf, removeImage } from '@quarry/image';
import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { recordDedup } from './record-dedup.ts';
import type { Leases } from './leases.ts';

export interface OffersDeps extends DownloadDeps {
  readonly signer: Signer;
  readonly downloads: Pick<Downloads, 'begin'>;
  readonly leases: Pick<Leases, 'noteAccepted'>;
  readonly cacheBudget: { noteUpload(): void };
  readonly swarm: DownloadDeps['swarm'] & Pick<SeederCalls, 'seedersFor' | 'askSeeder' | 'reportUpload'>;
}

/** `key` is the record's own key, so it can refer to a raw image. */
interface Offer {
  readonly key: ImageKey;
  readonly record: ImageRecord;
  /** Runs one round of the offer once a concurrency slot is available. */
  readonly withSlot: (round: () => Promise<Outcome>) => Promise<Outcome>;
}

/** `notAsked` means that a seeder could not query Glance, or received a record without data. */
type Outcome = SignAnswer['state'] | 'unanswered' | 'notAsked';

const FIRST_PAUSE_MS = 200;
/** The delay between rounds doubles up to these limits. Every round after a refusal costs a Glance request. */
const MAX_PAUSE_MS = { working: 5000, unanswered: 5000, notAsked: 600_000, refused: 600_000 } as const;
/**
 * How long after an upload each outcome is treated as transient and retried like a missing response. The image is known
 * to exist, because Glance has already shown it to this host, so such an outcome means that Glance is busy or its
 * database is lagging. The period for `gone` is short, because a deleted image must not be retained for long.
 */
const TRANSIENT_MS: Partial<Record<Outcome, number>> = { gone: 60_000, notAsked: 1_800_000, unanswered: 1_800_000 };
/** Timeout for looking up a record that a seeder has just signed. */
const SEARCH_MS = 2000;
/**
 * The maximum number of concurrent rounds for records signed under a previous key, of which a host can have thousands.
 */
const MAX_ROUNDS = 4;

/** Offers the images that are in the catalog now or are added later, until the lifecycle closes. */
export async function startOffers(deps: OffersDeps, lifecycle: Lifecycle): Promise<void> {
  const { catalog, signer, trust, logger } = deps;
  const running = new Map<string, { readonly ending: AbortController; readonly record: ImageRecord }>();
  const tasks = new Set<Promise<void>>();
  const rounds = createSemaphore(MAX_ROUNDS);
  const isOffer = (record: ImageRecord): boolean => !isTrusted(trust, record);

  const follow = (ref: string, record: ImageRecord | undefined): void => {
    if (record && isSameRecord(record, running.get(ref)?.record)) return;
    running.get(ref)?.ending.abort(new Error('the offer was withdrawn or replaced'));
    running.delete(ref);
    const key = record && imageKeyOf(record);
    // Glance does not serve empty images, so no seeder would sign one.
    if (!record || !key || key.imageBytes === 0 || lifecycle.signal.aborted) return;
    const ending = new AbortController();
    const signal = AbortSignal.any([ending.signal, lifecycle.signal]);
    running.set(ref, { ending, record });
    const withSlot: Offer['withSlot'] = (round) =>
      isOwnRecord(signer, record) ? round() : rounds.run(round, { signal });
    const task = runOffer(deps, { key, record, withSlot }, { signal })
      .catch((error: unknown) => {
        if (!signal.aborted) logger.error('cannot offer an image to the seeders', { image: ref, error });
      })
      .finally(() => tasks.delete(task));
    tasks.add(task);
  };

  const stopWatching = catalog.onChange((ref, records) => follow(ref, records.find(isOffer)));
  lifecycle.onClose('offers to the seeders', async () => {
    stopWatching();
    await Promise.all(tasks);
  });
  const offers = (await Array.fromAsync(catalog.listRecords())).filter(isOffer);
  // Offer the oldest first. An image shares packs with older images, and a seeder accepts its manifest unchanged only
  // if it already knows those packs.
  for (const record of offers.sort((a, b) => a.publishedAtMs - b.publishedAtMs)) follow(record.ref, record);
}

function isSameRecord(record: ImageRecord, other: ImageRecord | undefined): boolean {
  return other !== undefined && Buffer.compare(record.signature, other.signature) === 0;
}

async function runOffer(deps: OffersDeps, offer: Offer, { signal }: Abortable): Promise<void> {
  const { record } = offer;
  await repeatOffer(deps, offer, { signal });
  const { packs } = await removeImage(deps, record.ref, {
    which: (other) => isSameRecord(record, other),
    keepsPublic: true,
  });
  deps.logger.debug('offer finished', { image: record.ref, packs: packs.length });
}

/**
 * Repeats an offer until the image is signed or deleted. While a seeder is processing it, its chunks are protected from
 * eviction, even if the cache is over its size limit.
 */
async function repeatOffer(deps: OffersDeps, { key, record, withSlot }: Offer, { signal }: Abortable): Promise<void> {
  const { cache, catalog, clock, signer, swarm } = deps;
  const manifest = await catalog.findManifest(record.manifest, { signal });
  const round = async (): Promise<Outcome> => {
    if (manifest && record.dedupScope !== publicScope) await addSharedPacks(deps, manifest, { signal });
    const kind = canSend(deps, record, manifest) ? 'offer' : 'follow';
    const request = { kind, key: asImage(key), offer: record } as const;
    const outcome = await askSeeders(deps, request, { signal });
    const transientMs = isOwnRecord(signer, record) ? TRANSIENT_MS[outcome] : undefined;
    if (transientMs !== undefined && clock.wallMs() - record.publishedAtMs < transientMs) {
      // Keep reporting the upload, or a seeder that finds the image in its listing would read it from the Glance store.
      swarm.reportUpload(request.key.ref);
      return 'unanswered';
    }
    return outcome === 'signed' && !(await cacheSigned(deps, request, { signal })) ? 'refused' : outcome;
  };
  for (let pauseMs = FIRST_PAUSE_MS; ;) {
    const reference = cache.reference(manifest?.packs ?? []);
    try {
      const outcome = await withSlot(round);
      if (outcome === 'signed' || outcome === 'working') deps.cacheBudget.noteUpload();
      if (outcome === 'signed' || outcome === 'gone') return;
      if (outcome === 'working') deps.leases.noteAccepted(key);
      else reference.release();
      await clock.sleep(pauseMs, { signal });
      pauseMs = Math.min(MAX_PAUSE_MS[outcome], 2 * pauseMs);
    } finally {
      reference.release();
    }
  }
}

/**
 * Whether a seeder can verify Glance's hash using only this host's chunks and those of the base image. If not, an offer
 * would force the seeder to read from the Glance store, so the host only polls (`follow`) until something else causes
 * the image to be signed.
 */
function canSend({ cache, signer }: OffersDeps, record: ImageRecord, manifest: Manifest | undefined): boolean {
  if (isOwnRecord(signer, record)) return true;
  // The hash covers Glance's file, so a raw image can be used to verify it only if that file is itself raw and
  // therefore has the same size.
  if (manifest?.imageBytes !== record.imageBytes) return false;
  const isOfBase = (pack: PackId): boolean => manifest.dedupScope !== publicScope && !manifest.secrets.has(pack);
  const present = (pack: PackId) => (isOfBase(pack) ? fullChunkSet(limits.maxChunksPerPack) : cache.present(pack));
  return isAllPresent({ present }, manifest, rangeOf(manifest.imageBytes));
}

/**
 * Tries each seeder in turn, and the first to accept the offer decides the outcome. The image is `gone` only if all
 * seeders report that.
 */
async function askSeeders(
  { swarm, logger }: OffersDeps,
  request: SignRequest,
  { signal }: Abortable,
): Promise<Outcome> {
  const { key } = request;
  const states = new Set<Outcome>();
  for (const seeder of swarm.seedersFor(key.ref)) {
    try {
      const { state, reason, obstacle } = await swarm.askSeeder(seeder, request, { signal });
      if (state === 'signed' || state === 'working') return state;
      logger.info('a seeder declined an offer', { image: key.ref, peer: seeder, reason });
      states.add(obstacle === 'origin' ? 'notAsked' : state);
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('a seeder did not respond to an offer', { image: key.ref, peer: seeder, code: errorCode(error) });
      return 'unanswered'; // it may have accepted the offer, so do not try the next seeder yet
    }
  }
  if (states.size === 0) return 'unanswered';
  if (states.has('notAsked')) return 'notAsked';
  return states.has('refused') ? 'refused' : 'gone';
}

/**
 * Caches the signed record. If the seeder signed a different manifest, this host copies its chunks into that manifest's
 * packs, so that it can still serve as a source. Resolves to false if that is not currently possible.
 */
async function cacheSigned(
  deps: OffersDeps,
  request: SignRequest & { readonly offer: ImageRecord },
  { signal }: Abortable,
): Promise<boolean> {
  const { key, offer: own } = request;
  const { catalog, logger } = deps;
  try {
    const found = await findManifest(
      deps,
      { ...key, ref: own.ref, dedupScope: undefined },
      { searchMs: SEARCH_MS, signal },
    );
    if (!found) return false;
    const { record, manifest } = found;
    const offered = manifest.id === own.manifest ? undefined : await catalog.findManifest(own.manifest, { signal });
    await using file = openImageFile(deps, found);
    if (offered) {
      const descriptorOf = await file.describe(undefined, { signal });
      const descriptors = new Map(manifest.packs.map((pack) => [pack, descriptorOf(pack)]));
      await fillFromManifest(deps, { manifest, descriptors }, offered, { signal });
    }
    await catalog.putRecord(record, { signal });
    // Ask again, because a seeder pins a snapshot only on a host that proves that it has the signed manifest.
    if (manifest.id !== own.manifest) await askSeeders(deps, request, { signal });
    if (offered?.privateBase && !manifest.privateBase)
      recordDedup(deps, key.ref, {
        reason: 'the base image was deleted or signed again before the snapshot was signed',
      });
    logger.info('offer signed', { image: own.ref, isSameManifest: manifest.id === own.manifest });
    return true;
  } catch (error) {
    signal.throwIfAborted();
    logger.warn("cannot cache an image's signed manifest; will retry later", { image: key.ref, error });
    return false;
  }
}
