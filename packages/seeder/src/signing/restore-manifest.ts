/**
 * An image can have two signed manifests after a cluster partition or the loss of a seeder. A host that reads the
 * manifest this seeder did not sign finds no source for its chunks, and reports that. The seeder then copies its own
 * chunks into that manifest's packs.
 */
import { isOfImage, isOwnRecord, publicScope } from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId, PackDescriptor, PackId, PeerId } from '@quarry/content';
import { fillFromManifest, matchesManifest, type FoundManifest } from '@quarry/download';
import { createExpiringMap, createKeyedSemaphore, createSemaphore, within } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { isComplete } from './adopt-manifest.ts';
import { withOnlyPacks } from './manifest-parts.ts';
import type { AdoptDeps } from './signing-port.ts';

/** How long the copied chunks are protected from eviction. A host that needs them later sends another report. */
const KEEP_MS = 3_600_000;
/** Minimum delay before handling another report from the same host about the same manifest. */
const RETRY_MS = 5000;
/** Timeout for each request to the host. */
const REQUEST_MS = 20_000;
/** Maximum concurrent requests to the host, which can take seconds to respond for a pack that it does not know. */
const MAX_REQUESTS = 8;
const MAX_REMEMBERED = 4096;
/** Maximum number of queued or running reports per host. A host can have 256 lazy files. */
const MAX_PENDING = 512;

export interface Restorer {
  /**
   * Handles a host's report that a manifest has no source. Each host's reports are processed sequentially, in arrival
   * order. Accepts only records signed by a seeder, and never throws.
   */
  readonly onNoSource: (record: ImageRecord, peer: PeerId) => void;
  /**
   * Returns the alternate manifests that this seeder is currently serving. Packs that no host has requested may be
   * missing.
   */
  restored(): FoundManifest[];
}

export function openRestorer(deps: AdoptDeps, lifecycle: Lifecycle): Restorer {
  const { cache, catalog, clock, logger } = deps;
  const { signal } = lifecycle;
  const pending = new Map<PeerId, Map<ManifestId, Promise<void>>>();
  const runQueued = createKeyedSemaphore(1);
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
  lifecycle.onClose('restored manifests', async () => {
    await Promise.all(pending.values().flatMap((reports) => reports.values()));
    stopWatching();
    handled.clear();
    for (const { release } of kept.values()) release();
  });

  const restore = async (record: ImageRecord, peer: PeerId): Promise<void> => {
    const source = await findOwnManifest(deps, record);
    const manifest = source && (await requestManifest(deps, record, peer, { signal }));
    if (!source || !manifest) return;
    // If other images have already brought these packs into the cache, there is nothing to copy. The seeder must still
    // remember the manifest and retain the packs.
    if (isComplete(deps, manifest)) return keep(record, manifest);
    const descriptors = await requestDescriptors(deps, manifest, peer, { signal });
    if (descriptors.size === 0) return;
    const known = withOnlyPacks(manifest, descriptors);
    const reference = cache.reference(manifest.packs);
    try {
      const fill = () => fillFromManifest(deps, { manifest: known, descriptors }, source, { signal });
      await lock(manifest.id, fill, { signal });
      // The manifest can belong to an earlier version of the file, with the same name but different content.
      if (!isComplete(deps, known)) return;
      keep(record, manifest);
      logger.info('serving an alternate manifest of an image', { image: record.ref, manifest: manifest.id });
    } finally {
      reference.release();
    }
  };

  const onNoSource: Restorer['onNoSource'] = (record, peer) => {
    const report = `${peer} ${record.manifest}`;
    const reports = pending.get(peer) ?? new Map<ManifestId, Promise<void>>();
    if (signal.aborted || reports.has(record.manifest) || reports.size >= MAX_PENDING || handled.get(report)) return;
    const logFailure = (error: unknown): void => {
      if (!signal.aborted)
        logger.warn('failed to serve an alternate manifest of an image', { image: record.ref, error });
    };
    const finish = (): void => {
      handled.set(report, true);
      reports.delete(record.manifest);
      if (reports.size === 0) pending.delete(peer);
    };
    const restoring = runQueued(peer, () => restore(record, peer), { signal });
    pending.set(peer, reports.set(record.manifest, restoring.catch(logFailure).finally(finish)));
  };
  return { onNoSource, restored: () => [...kept.values()] };
}

/**
 * Finds this seeder's own manifest for the same image name, if it differs from the record's. For a private image the
 * content must also match, because private chunks are never copied between images.
 */
async function findOwnManifest({ catalog, signer }: AdoptDeps, record: ImageRecord): Promise<Manifest | undefined> {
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
  return manifest && matchesManifest(record, manifest) ? manifest : undefined;
}

/**
 * Collects the descriptors that are available. A host that reads only a range of the image knows only the packs in that
 * range.
 */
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
