/**
 * An image can have two signed manifests, after a split of the cluster or the loss of a seeder. A host that reads the
 * other one finds no source, and reports that. This seeder then copies its chunks into the packs of that manifest.
 */
import { isOfImage, isOwnRecord, publicScope } from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId, PackDescriptor, PackId, PeerId } from '@quarry/content';
import { fillFromManifest, fits, type FoundManifest } from '@quarry/download';
import { createExpiringMap, createKeyedSemaphore, createSemaphore, within } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { isComplete } from './adopt-manifest.ts';
import { withOnlyPacks } from './manifest-parts.ts';
import type { AdoptDeps } from './signing-port.ts';

/** Time for which the copy cannot be evicted. A host that needs it later reports again. */
const KEEP_MS = 3_600_000;
/** Pause before the report of one host about one manifest is handled again. */
const RETRY_MS = 5000;
/** Timeout for each request to the host. */
const REQUEST_MS = 20_000;
/** Maximum number of requests to the host at once. It may take seconds to answer for a pack that it does not know. */
const MAX_REQUESTS = 8;
const MAX_REMEMBERED = 4096;
/** Maximum number of reports of one host that wait or run. A host can have 256 lazy files. */
const MAX_PENDING = 512;

export interface Restorer {
  /**
   * Handles the reports of each host one after another, in the order of their arrival. Takes only records that a seeder
   * has signed, and never throws.
   */
  readonly onNoSource: (record: ImageRecord, peer: PeerId) => void;
  /** The other manifests that this seeder serves now. Packs that no host has asked for may be absent. */
  restored(): FoundManifest[];
}

export function openRestorer(deps: AdoptDeps, lifecycle: Lifecycle): Restorer {
  const { cache, catalog, clock, logger } = deps;
  const { signal } = lifecycle;
  const pending = new Map<PeerId, Map<ManifestId, Promise<void>>>();
  const inTurn = createKeyedSemaphore(1);
  const handled = createExpiringMap<string, true>(clock, { keepMs: RETRY_MS, maxWeight: MAX_REMEMBERED });
  const kept = new Map<ManifestId, FoundManifest & { readonly release: () => void }>();
  const lock = createKeyedSemaphore(1);

  const keep = (record: ImageRecord, manifest: Manifest): void => {
    const reference = cache.reference(manifest.packs);
    kept.get(record.manifest)?.release();
    const release = (): void => {
      cancel();
      reference.release();
      kept.delete(record.manifest);
    };
    const cancel = clock.after(KEEP_MS, release);
    kept.set(record.manifest, { record, manifest, release });
  };
  const stopWatching = catalog.onChange((ref, records) => {
    for (const { record, release } of kept.values()) if (record.ref === ref && records.length === 0) release();
  });
  lifecycle.onClose('copies for other manifests', async () => {
    await Promise.all(pending.values().flatMap((reports) => reports.values()));
    stopWatching();
    handled.clear();
    for (const { release } of kept.values()) release();
  });

  const restore = async (record: ImageRecord, peer: PeerId): Promise<void> => {
    const source = await findOwnCopy(deps, record);
    const manifest = source && (await requestManifest(deps, record, peer, { signal }));
    if (!source || !manifest) return;
    // Its packs can be here for other images. Hosts still need the seeder to know the manifest, and to keep them.
    if (isComplete(deps, manifest)) return keep(record, manifest);
    const descriptors = await requestDescriptors(deps, manifest, peer, { signal });
    if (descriptors.size === 0) return;
    const known = withOnlyPacks(manifest, descriptors);
    const reference = cache.reference(manifest.packs);
    try {
      const fill = () => fillFromManifest(deps, { manifest: known, descriptors }, source, { signal });
      await lock(manifest.id, fill, { signal });
      // An earlier version of a file has the same name, and other bytes.
      if (!isComplete(deps, known)) return;
      keep(record, manifest);
      logger.info('this seeder also serves another manifest of an image', { image: record.ref, manifest: manifest.id });
    } finally {
      reference.release();
    }
  };

  const onNoSource: Restorer['onNoSource'] = (record, peer) => {
    const report = `${peer} ${record.manifest}`;
    const reports = pending.get(peer) ?? new Map<ManifestId, Promise<void>>();
    if (signal.aborted || reports.has(record.manifest) || reports.size >= MAX_PENDING || handled.get(report)) return;
    const logFailure = (error: unknown): void => {
      if (!signal.aborted) logger.warn('cannot serve another manifest of an image', { image: record.ref, error });
    };
    const finish = (): void => {
      handled.set(report, true);
      reports.delete(record.manifest);
      if (reports.size === 0) pending.delete(peer);
    };
    const restoring = inTurn(peer, () => restore(record, peer), { signal });
    pending.set(peer, reports.set(record.manifest, restoring.catch(logFailure).finally(finish)));
  };
  return { onNoSource, restored: () => [...kept.values()] };
}

/** This seeder's own, different manifest under the same name. Private chunks are copied only within one image. */
async function findOwnCopy({ catalog, signer }: AdoptDeps, record: ImageRecord): Promise<Manifest | undefined> {
  const records = await catalog.findRecords(record.ref);
  const own = records.find((one) => isOwnRecord(signer, one));
  if (!own || own.manifest === record.manifest || own.dedupScope !== record.dedupScope) return undefined;
  return own.dedupScope === publicScope || isOfImage(own)(record)
    ? await catalog.findManifest(own.manifest)
    : undefined;
}

async function requestManifest(
  { swarm, clock }: AdoptDeps,
  record: ImageRecord,
  peer: PeerId,
  { signal }: Abortable,
): Promise<Manifest | undefined> {
  const manifest = await within(clock, REQUEST_MS, signal, (options) => swarm.requestManifest(peer, record, options));
  return manifest && fits(record, manifest) ? manifest : undefined;
}

/** A host that reads a range of the image knows only the packs of that range. */
async function requestDescriptors(
  { cache, swarm, clock }: AdoptDeps,
  manifest: Manifest,
  peer: PeerId,
  { signal }: Abortable,
): Promise<Map<PackId, PackDescriptor>> {
  const descriptors = new Map<PackId, PackDescriptor>();
  const requests = createSemaphore(MAX_REQUESTS);
  const find = async (pack: PackId): Promise<void> => {
    const secret = manifest.secrets.get(pack);
    const request = (options: Abortable) => swarm.requestDescriptor(peer, pack, { ...options, secret });
    const descriptor = (await cache.findPack(pack, { signal })) ?? (await within(clock, REQUEST_MS, signal, request));
    if (descriptor) descriptors.set(pack, descriptor);
  };
  await Promise.all(manifest.packs.map((pack) => requests.run(() => find(pack), { signal })));
  return descriptors;
}
