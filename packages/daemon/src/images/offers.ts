/**
 * A node offers the seeders each record in its catalog that they have not signed: its own for an upload that it has
 * cut, and all those of an earlier cluster key. Such a record survives a restart and keeps its packs, but no host
 * believes it. The offer ends when the image is signed.
 */
import { asImage, fullChunkSet, limits, imageKeyOf, isOwnRecord, publicScope } from '@quarry/content';
import type { ImageKey, ImageRecord, Manifest, PackId, Signer } from '@quarry/content';
import { addPublicPacks, fillFromManifest, findManifest, isTrusted, openImageFile } from '@quarry/download';
import type { DownloadDeps, SeederCalls, SignAnswer, SignRequest } from '@quarry/download';
import { isAllPresent, rangeOf, removeImage } from '@quarry/image';
import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import type { Leases } from './leases.ts';

export interface OffersDeps extends DownloadDeps {
  readonly signer: Signer;
  readonly leases: Pick<Leases, 'noteAccepted'>;
  readonly cacheBudget: { noteUpload(): void };
  readonly swarm: DownloadDeps['swarm'] & Pick<SeederCalls, 'seedersFor' | 'askSeeder' | 'reportUpload'>;
}

/** `key` is that of the record, so it can be the key of a raw image. */
interface Offer {
  readonly key: ImageKey;
  readonly record: ImageRecord;
  /** Runs one round of the offer when it has its turn. */
  readonly inTurn: (round: () => Promise<Outcome>) => Promise<Outcome>;
}

/** `unasked`: a seeder could not ask Glance, or has got a record without data. */
type Outcome = SignAnswer['state'] | 'unanswered' | 'notAsked';

const FIRST_PAUSE_MS = 200;
/** The pause between two rounds doubles up to these times. Each round after a refusal costs a request to Glance. */
const MAX_PAUSE_MS = { working: 5000, unanswered: 5000, notAsked: 600_000, refused: 600_000 } as const;
/**
 * Time after an upload for which these outcomes count as no answer. Glance has shown the image to this host, so it is
 * only busy, or the seeder's request has reached a database that lags. A deleted image must not stay for long.
 */
const PASSING_MS: Partial<Record<Outcome, number>> = { gone: 60_000, notAsked: 1_800_000, unanswered: 1_800_000 };
/** Time for the lookup of a record that a seeder has just signed. */
const SEARCH_MS = 2000;
/** Maximum number of rounds at once for the records of an earlier key. A host can have thousands of them. */
const MAX_ROUNDS = 4;

/** Offers the images in the catalog, and each later one, until the lifecycle closes. */
export async function startOffers(deps: OffersDeps, lifecycle: Lifecycle): Promise<void> {
  const { catalog, signer, trust, logger } = deps;
  const running = new Map<string, { readonly ending: AbortController; readonly record: ImageRecord }>();
  const tasks = new Set<Promise<void>>();
  const rounds = createSemaphore(MAX_ROUNDS);
  const isOffer = (record: ImageRecord): boolean => !isTrusted(trust, record);

  const follow = (ref: string, record: ImageRecord | undefined): void => {
    if (record && isSameRecord(record, running.get(ref)?.record)) return;
    running.get(ref)?.ending.abort(new Error('the offer has ended'));
    running.delete(ref);
    const key = record && imageKeyOf(record);
    // Glance serves no empty image, so no seeder signs one.
    if (!record || !key || key.imageBytes === 0 || lifecycle.signal.aborted) return;
    const ending = new AbortController();
    const signal = AbortSignal.any([ending.signal, lifecycle.signal]);
    running.set(ref, { ending, record });
    const inTurn: Offer['inTurn'] = (round) => (isOwnRecord(signer, record) ? round() : rounds.run(round, { signal }));
    const task = runOffer(deps, { key, record, inTurn }, { signal })
      .catch((error: unknown) => {
        if (!signal.aborted) logger.error('an offer failed', { image: ref, error });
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
  // An image shares the packs of older ones. The seeder takes its manifest as it is only if it knows these.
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
  deps.logger.debug('offer ended', { image: record.ref, packs: packs.length });
}

/** Repeats an offer until it has ended. While a seeder works on it, its chunks stay, even beyond the cache's size. */
async function repeatOffer(deps: OffersDeps, { key, record, inTurn }: Offer, { signal }: Abortable): Promise<void> {
  const { cache, catalog, clock, signer, swarm } = deps;
  const manifest = await catalog.findManifest(record.manifest, { signal });
  const round = async (): Promise<Outcome> => {
    if (manifest && record.dedupScope !== publicScope) await addPublicPacks(deps, manifest, { signal });
    const kind = canSend(deps, record, manifest) ? 'offer' : 'follow';
    const request = { kind, key: asImage(key), offer: record } as const;
    const outcome = await askSeeders(deps, request, { signal });
    const passingMs = isOwnRecord(signer, record) ? PASSING_MS[outcome] : undefined;
    if (passingMs !== undefined && clock.wallMs() - record.publishedAtMs < passingMs) {
      // Otherwise a seeder that finds the image in its list would read it from the store.
      swarm.reportUpload(request.key.ref);
      return 'unanswered';
    }
    return outcome === 'signed' && !(await takeSigned(deps, request, { signal })) ? 'refused' : outcome;
  };
  for (let pauseMs = FIRST_PAUSE_MS; ; ) {
    const reference = cache.reference(manifest?.packs ?? []);
    try {
      const outcome = await inTurn(round);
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
 * Whether a seeder can check Glance's hash with the chunks of this host, and those of the base image. If not, an offer
 * would only make it read the store. The host then waits until the seeder has signed the image for another reason.
 */
function canSend({ cache, signer }: OffersDeps, record: ImageRecord, manifest: Manifest | undefined): boolean {
  if (isOwnRecord(signer, record)) return true;
  // A raw image has the size and the bytes of Glance's file only if that file has the format raw.
  if (manifest?.imageBytes !== record.imageBytes) return false;
  const isOfBase = (pack: PackId): boolean => manifest.dedupScope !== publicScope && !manifest.secrets.has(pack);
  const present = (pack: PackId) => (isOfBase(pack) ? fullChunkSet(limits.maxChunksPerPack) : cache.present(pack));
  return isAllPresent({ present }, manifest, rangeOf(manifest.imageBytes));
}

/** The first seeder that takes the offer decides. The image is gone only if all seeders report that. */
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
      logger.info('a seeder does not take an offer', { image: key.ref, peer: seeder, reason });
      states.add(obstacle === 'origin' ? 'notAsked' : state);
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('a seeder did not answer an offer', { image: key.ref, peer: seeder, code: errorCode(error) });
      return 'unanswered'; // it may have taken the offer, so the next seeder must not get it yet
    }
  }
  if (states.size === 0) return 'unanswered';
  if (states.has('notAsked')) return 'notAsked';
  return states.has('refused') ? 'refused' : 'gone';
}

/**
 * Caches the signed record. If the seeder has signed another manifest, this host copies its chunks into those packs,
 * so that it is a source all the same. Resolves to false if that is not possible now.
 */
async function takeSigned(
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
    // A seeder pins a snapshot only on a host that proves that it has the signed manifest.
    if (manifest.id !== own.manifest) await askSeeders(deps, request, { signal });
    logger.info('offer signed', { image: own.ref, isSameManifest: manifest.id === own.manifest });
    return true;
  } catch (error) {
    signal.throwIfAborted();
    logger.warn('cannot cache the signed manifest of an image. Quarry tries again later', { image: key.ref, error });
    return false;
  }
}
