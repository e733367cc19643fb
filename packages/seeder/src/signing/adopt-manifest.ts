/** Finds the manifests that seeders have signed for an image, and makes one of them this seeder's own. */
import { isOfImage, signImageRecord } from '@quarry/content';
import type { Domain, ImageKey, ImageRecord, Manifest } from '@quarry/content';
import { fillFromSwarm, fits, getDescriptors, usableRecords, type DescribedManifest } from '@quarry/download';
import { isAllPresent, keepShared, nextPublishTime } from '@quarry/image';
import { CodedError, errorCode, type Abortable } from '@quarry/runtime';
import type { AdoptDeps } from './signing-port.ts';
import { MAX_SLACK_MS, withinSlack, type PacedOptions, type Slack } from './slack.ts';

/** An image or a guest view as its record must describe it. */
export type WantedImage = Pick<ImageRecord, 'ref' | 'imageBytes' | 'hash' | 'domain'>;

/** Maximum number of manifests of one image that are tried. */
const MAX_MANIFESTS = 3;

/**
 * Yields the signed manifests of an image: first those on this seeder, then those in the cluster. A host can have one
 * that this seeder has signed before it lost its store. The packs of each stay until the next one is requested.
 */
export async function* signedManifests(
  deps: AdoptDeps,
  image: WantedImage,
  { signal }: Abortable,
): AsyncGenerator<DescribedManifest, void, undefined> {
  const { store, catalog, swarm, trust, logger } = deps;
  const { ref, imageBytes, hash, domain } = image;
  const searches = [
    () => catalog.findRecords(ref, { signal }),
    async () => ((await deps.hasPeers({ signal })) ? swarm.findRecords(ref, { imageBytes, hash, domain, signal }) : []),
  ];
  const tried = new Set<string>();
  for (const search of searches) {
    for (const record of usableRecords(await search(), trust, image)) {
      const isNew = !tried.has(record.manifest) && tried.size < MAX_MANIFESTS;
      if (!isNew || record.domain !== domain || !isOfImage(image)(record)) continue;
      const manifest =
        (await catalog.findManifest(record.manifest, { signal })) ??
        (await swarm.findManifest(record.manifest, { signal }));
      if (!manifest || !fits(record, manifest)) continue;
      tried.add(record.manifest);
      const reference = store.reference(manifest.packs);
      try {
        yield { manifest, descriptors: await getDescriptors(deps, manifest, { searchMs: 0, signal }) };
      } catch (error) {
        if (errorCode(error) !== 'IMAGE_UNKNOWN_PARTS') throw error;
        logger.info('no host has all packs of a signed manifest', { image: ref, manifest: manifest.id });
      } finally {
        reference.release();
      }
    }
  }
}

/** Takes the chunks of a signed manifest from other hosts. Resolves to false if they lack some, or are too slow. */
export async function takeFromHosts(
  deps: AdoptDeps,
  { ref }: WantedImage,
  signed: DescribedManifest,
  { slack, ...options }: Pick<PacedOptions, 'signal' | 'onBytes'> & { readonly slack: Slack },
): Promise<boolean> {
  if (isComplete(deps, signed.manifest)) return true;
  const lacking = new AbortController();
  const onNoSource = (): void => lacking.abort(new CodedError('SWARM_NO_SOURCE', 'no host has all chunks'));
  const signal = AbortSignal.any([options.signal, lacking.signal]);
  try {
    await withinSlack(deps.clock, slack, { ...options, signal }, (paced) =>
      fillFromSwarm(deps, signed, { ...paced, onNoSource, ref }),
    );
    return true;
  } catch (error) {
    options.signal.throwIfAborted();
    deps.logger.info('cannot get a signed image from other hosts', { image: ref, error });
    return false;
  }
}

export function isComplete({ store }: Pick<AdoptDeps, 'store'>, manifest: Manifest): boolean {
  return isAllPresent(store, manifest, { from: 0, to: manifest.imageBytes });
}

/** Signs a manifest whose chunks are in the store. The chunks are on the disk before the record is. */
export async function signManifest(
  { store, catalog, signer, clock }: AdoptDeps,
  { ref, imageBytes, hash, domain }: WantedImage,
  manifest: Manifest,
  { signal }: Abortable,
): Promise<void> {
  await store.sync();
  const publishedAtMs = await nextPublishTime(catalog, ref, clock);
  const record = await signImageRecord({ ref, imageBytes, hash, domain, manifest: manifest.id, publishedAtMs }, signer);
  await catalog.putManifest(manifest, { signal });
  await catalog.putRecord(record, { signal });
  await keepShared(store, manifest);
}

/** Takes over a guest view that a seeder has signed. Undefined if the cluster has no complete one. */
export async function adoptView(
  deps: AdoptDeps,
  view: ImageKey & { readonly domain: Domain },
  { signal }: Abortable,
): Promise<Manifest | undefined> {
  const slack = { leftMs: MAX_SLACK_MS, isAwaited: () => false };
  for await (const signed of signedManifests(deps, view, { signal })) {
    if (!(await takeFromHosts(deps, view, signed, { signal, slack, onBytes() {} }))) continue;
    await signManifest(deps, view, signed.manifest, { signal });
    return signed.manifest;
  }
  return undefined;
}
