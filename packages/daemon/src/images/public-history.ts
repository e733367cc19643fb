/**
 * Answers which contents an image ID had when it was public, which Glance can no longer tell a tenant once the image is
 * retired. Seeders remember the public images that they have deleted, and hosts ask them with the `was-public` call.
 *
 * Glance lets a new image reuse the ID of a purged one, and Nova names its base files by ID alone. A seeder therefore
 * forgets an ID as soon as it sees other contents under it, and hosts compare their base file with the fingerprint.
 */
import { join } from 'node:path';
import { isRawImage, possibleRawImageRef, publicScope } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, ManifestId, PackCache, PeerId } from '@quarry/content';
import type { PackDescriptor } from '@quarry/content';
import { usableRecords, type Trust } from '@quarry/download';
import type { Network } from '@quarry/network';
import { fingerprintOfRawImage, type DiskFingerprint } from '@quarry/nova/host';
import type { GlanceOrigin } from '@quarry/origin';
import { errorCode, readSaved, setRecent } from '@quarry/runtime';
import type { Abortable, Clock, Lifecycle, Logger } from '@quarry/runtime';
import { finite, fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { createSaver } from '../common/state-file.ts';
import { wasPublicAnswer, wasPublicRequest } from './public-history-messages.ts';

const CALL_NAME = 'was-public';
const MAX_MESSAGE_BYTES = 1024;
/** Beyond this number, the images that were retired first are forgotten. */
const MAX_IMAGES = 16_384;
const VERSION = 1;

interface HistoryDeps {
  readonly network: Pick<Network, 'handle'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest'>;
  readonly cache: Pick<PackCache, 'findPack'>;
  readonly glance: Pick<GlanceOrigin, 'showMetadata'> | undefined;
  readonly trust: Trust;
  readonly dataDirectory: string;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface PublicImage {
  readonly image: string;
  /** Glance's hash. Undefined for an entry from `retired-images.json`, which lists only IDs. */
  readonly hash?: string | undefined;
  /** Undefined if the seeder had no raw image. */
  readonly fingerprint?: DiskFingerprint | undefined;
}

const historySchema = v.object({
  version: v.literal(VERSION),
  images: v.array(
    v.object({
      image: v.string(),
      hash: v.optional(v.string()),
      fingerprint: v.optional(v.object({ rawBytes: finite, digest: v.string() })),
    }),
  ),
});

export interface PublicHistory {
  /** Await this with an image's records before deleting them. Never rejects. */
  retire(this: void, image: ImageRef, records: readonly ImageRecord[]): Promise<void>;
  isRetired(image: ImageRef): boolean;
}

/** Serves `was-public` calls on this seeder. */
export async function servePublicHistory(deps: HistoryDeps, lifecycle: Lifecycle): Promise<PublicHistory> {
  const { network, catalog, glance, trust, dataDirectory } = deps;
  const path = join(dataDirectory, 'public-images.json');
  const retired = new Map((await loadHistory(deps, path)).map((entry) => [entry.image, entry]));
  const content = () => ({ version: VERSION, images: [...retired.values()] });
  const save = createSaver(deps, lifecycle, { path, what: 'the retired public images', content, withinMs: 0 });
  const findFingerprint = createFingerprints(deps);

  const signedOf = (records: readonly ImageRecord[]): ImageRecord[] =>
    records.filter((record) => usableRecords([record], trust, { ref: record.ref }).length > 0);
  /** Returns the latest public contents, given the image's signed records. */
  const findPublic = async (image: ImageRef, signed: readonly ImageRecord[]): Promise<PublicImage | undefined> => {
    const known = retired.get(image);
    const records = signed
      .filter(({ dedupScope }) => dedupScope === publicScope)
      .sort((a, b) => b.publishedAtMs - a.publishedAtMs);
    if (!records[0]) return known;
    const hash = records[0].hash?.value;
    const rawImage = records.find((record) => isRawImage(record.ref) && record.hash?.value === hash);
    const earlier = known?.hash === hash ? known?.fingerprint : undefined;
    return { image, hash, fingerprint: earlier ?? (rawImage && (await findFingerprint(rawImage.manifest))) };
  };
  const isReused = ({ hash }: PublicImage, signed: readonly ImageRecord[]): boolean =>
    signed.some((record) => record.dedupScope !== publicScope && record.hash?.value !== hash);
  const isReusedInGlance = async ({ hash }: PublicImage, image: ImageRef, options: Abortable): Promise<boolean> => {
    // Glance returns an error for a deleted image. After any other error, the fingerprint still protects the file.
    const metadata = (await glance?.showMetadata(image, options).catch(() => undefined))?.metadata;
    return metadata?.hash !== undefined && metadata.hash.value !== hash && metadata.dedupScope !== publicScope;
  };
  const forget = (image: ImageRef): void => {
    if (retired.delete(image)) save();
  };

  network.handle(CALL_NAME, { maxRequestBytes: MAX_MESSAGE_BYTES }, async ({ bytes, signal }) => {
    const { image } = wasPublicRequest.decode(bytes);
    const refs = [image, possibleRawImageRef(image) ?? []].flat();
    const signed = signedOf((await Promise.all(refs.map((ref) => catalog.findRecords(ref, { signal })))).flat());
    const found = await findPublic(image, signed);
    if (found && !isReused(found, signed) && !(await isReusedInGlance(found, image, { signal })))
      return wasPublicAnswer.encode({ fingerprint: found.fingerprint });
    forget(image);
    return wasPublicAnswer.encode({});
  });
  const retire: PublicHistory['retire'] = async (image, records) => {
    const signed = signedOf(records);
    const found = await findPublic(image, signed);
    if (!found || isReused(found, signed)) return forget(image);
    setRecent(retired, image, found, MAX_IMAGES);
    save();
  };
  return { retire, isRetired: (image) => retired.has(image) };
}

async function loadHistory({ dataDirectory, logger }: HistoryDeps, path: string): Promise<readonly PublicImage[]> {
  const onDamaged = (details: object): void =>
    logger.warn('the saved list of retired public images was corrupt, so Nova builds the disks that use them', {
      ...details,
    });
  const saved = await readSaved(path, fromJson(historySchema), onDamaged);
  if (saved) return saved.images;
  const ids = await readSaved(join(dataDirectory, 'retired-images.json'), fromJson(v.array(v.string())), onDamaged);
  return ids?.map((image) => ({ image })) ?? [];
}

/** The returned function never rejects, and resolves to undefined if the cache lacks a part of the raw image. */
function createFingerprints({ catalog, cache, logger }: HistoryDeps) {
  const known = new Map<ManifestId, Promise<DiskFingerprint | undefined>>();
  const compute = async (id: ManifestId): Promise<DiskFingerprint> => {
    const manifest = await catalog.findManifest(id);
    if (!manifest) throw new Error('the manifest is not in the cache');
    const descriptors = new Map<string, PackDescriptor | undefined>();
    for (const pack of manifest.packs) descriptors.set(pack, await cache.findPack(pack));
    if (descriptors.values().some((descriptor) => !descriptor)) throw new Error('a pack is not in the cache');
    return fingerprintOfRawImage(manifest, (pack) => descriptors.get(pack) as PackDescriptor);
  };
  return (id: ManifestId): Promise<DiskFingerprint | undefined> => {
    const onFailure = (error: unknown): undefined => {
      known.delete(id);
      logger.debug('cannot compute the fingerprint of a public image', { manifest: id, error });
    };
    const fingerprint = known.get(id) ?? compute(id).catch(onFailure);
    setRecent(known, id, fingerprint, MAX_IMAGES);
    return fingerprint;
  };
}

interface QueryDeps {
  readonly network: Pick<Network, 'call' | 'certificateOf'>;
  readonly swarm: { seedersFor(image: ImageRef): readonly PeerId[] };
  readonly logger: Logger;
}

/**
 * Returns the contents that a connected seeder confirms as public for this ID, now or in the past. Rejects only with the
 * signal's reason.
 */
export async function askWasPublic(
  { network, swarm, logger }: QueryDeps,
  image: ImageRef,
  { signal }: Abortable,
): Promise<DiskFingerprint | undefined> {
  for (const peer of swarm.seedersFor(image)) {
    if (network.certificateOf(peer)?.role !== 'seeder') continue;
    try {
      const bytes = await network.call(peer, CALL_NAME, wasPublicRequest.encode({ image }), {
        signal,
        maxBytes: MAX_MESSAGE_BYTES,
      });
      const { fingerprint } = wasPublicAnswer.decode(bytes);
      if (fingerprint) return fingerprint;
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('a seeder did not report whether an image was public', { image, peer, code: errorCode(error) });
    }
  }
  return undefined;
}
