/**
 * A node cuts each upload, and offers it to the seeders. An offer is a record in the catalog with the node's own
 * signature, so it survives a restart and keeps its packs, but no host believes it. It ends when the image is signed.
 */
import { imageKeyOf, isOfImage } from '@quarry/content';
import type { ImageKey, ImageRecord, Signer } from '@quarry/content';
import { fillFromManifest, findManifest, openImageFile } from '@quarry/download';
import type { DownloadDeps, SeederCalls, SignAnswer } from '@quarry/download';
import { removeImage } from '@quarry/image';
import { errorCode } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';

export interface OffersDeps extends DownloadDeps {
  readonly signer: Pick<Signer, 'publicKey'>;
  readonly swarm: DownloadDeps['swarm'] & Pick<SeederCalls, 'seedersFor' | 'askSeeder'>;
}

type Outcome = SignAnswer['state'] | 'unanswered';

const FIRST_PAUSE_MS = 200;
/** The pause between two rounds doubles up to these times. Each round after a refusal costs a request to Glance. */
const MAX_PAUSE_MS = { working: 5000, unanswered: 5000, refused: 600_000 } as const;
/** Time for the lookup of a record that a seeder has just signed. */
const SEARCH_MS = 2000;

/** Offers the images in the catalog, and each later one, until the lifecycle closes. */
export async function startOffers(deps: OffersDeps, lifecycle: Lifecycle): Promise<void> {
  const { catalog, signer, logger } = deps;
  const running = new Map<string, { readonly ending: AbortController; readonly record: ImageRecord }>();
  const tasks = new Set<Promise<void>>();
  const isOffer = ({ publisher }: ImageRecord): boolean => Buffer.compare(publisher, signer.publicKey) === 0;

  const follow = (ref: string, record: ImageRecord | undefined): void => {
    if (running.get(ref)?.record.manifest === record?.manifest) return;
    running.get(ref)?.ending.abort(new Error('the offer has ended'));
    running.delete(ref);
    const key = record && imageKeyOf(record);
    // Glance serves no empty image, so no seeder signs one.
    if (!record || !key || key.imageBytes === 0 || lifecycle.signal.aborted) return;
    const ending = new AbortController();
    const signal = AbortSignal.any([ending.signal, lifecycle.signal]);
    running.set(ref, { ending, record });
    const task = offer(deps, key, record, { signal })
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
  for await (const record of catalog.listRecords()) if (isOffer(record)) follow(record.ref, record);
}

/** Repeats an offer until it has ended. While a seeder works on it, its chunks stay, even beyond the cache's size. */
async function repeatOffer(deps: OffersDeps, key: ImageKey, record: ImageRecord, { signal }: Abortable): Promise<void> {
  const { store, catalog, clock } = deps;
  const packs = (await catalog.findManifest(record.manifest, { signal }))?.packs ?? [];
  for (let pauseMs = FIRST_PAUSE_MS; ; ) {
    const reference = store.reference(packs);
    try {
      let outcome = await askSeeders(deps, key, record, { signal });
      if (outcome === 'signed' && !(await takeSigned(deps, key, record, { signal }))) outcome = 'refused';
      if (outcome === 'signed' || outcome === 'gone') return;
      if (outcome !== 'working') reference.release();
      await clock.sleep(pauseMs, { signal });
      pauseMs = Math.min(MAX_PAUSE_MS[outcome], 2 * pauseMs);
    } finally {
      reference.release();
    }
  }
}

async function offer(deps: OffersDeps, key: ImageKey, record: ImageRecord, { signal }: Abortable): Promise<void> {
  const { logger } = deps;
  await repeatOffer(deps, key, record, { signal });
  const which = (other: ImageRecord): boolean =>
    Buffer.compare(other.publisher, record.publisher) === 0 && isOfImage(record)(other);
  const { packs } = await removeImage(deps, key.ref, { which });
  logger.debug('offer ended', { image: key.ref, packs: packs.length });
}

/** The first seeder that takes the offer decides. The image is gone only if all seeders report that. */
async function askSeeders(
  { swarm, logger }: OffersDeps,
  key: ImageKey,
  record: ImageRecord,
  { signal }: Abortable,
): Promise<Outcome> {
  const states = new Set<Outcome>();
  for (const seeder of swarm.seedersFor(key.ref)) {
    try {
      const { state, reason } = await swarm.askSeeder(seeder, { kind: 'offer', key, offer: record }, { signal });
      if (state === 'signed' || state === 'working') return state;
      logger.info('a seeder does not take an offer', { image: key.ref, peer: seeder, reason });
      states.add(state);
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('a seeder did not answer an offer', { image: key.ref, peer: seeder, code: errorCode(error) });
      return 'unanswered'; // it may have taken the offer, so the next seeder must not get it yet
    }
  }
  if (states.size === 0) return 'unanswered';
  return states.has('refused') ? 'refused' : 'gone';
}

/**
 * Stores the signed record. If the seeder has signed another manifest, this host copies its chunks into those packs,
 * so that it is a source all the same. Resolves to false if that is not possible now.
 */
async function takeSigned(deps: OffersDeps, key: ImageKey, own: ImageRecord, { signal }: Abortable): Promise<boolean> {
  const { catalog, logger } = deps;
  try {
    const found = await findManifest(deps, { ...key, domain: undefined }, { searchMs: SEARCH_MS, signal });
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
    if (manifest.id !== own.manifest) await askSeeders(deps, key, record, { signal });
    logger.info('offer signed', { image: key.ref, isSameManifest: manifest.id === own.manifest });
    return true;
  } catch (error) {
    signal.throwIfAborted();
    logger.warn('cannot store the signed manifest of an image. Quarry tries again later', { image: key.ref, error });
    return false;
  }
}
