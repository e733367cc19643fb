/**
 * An image can have two signed manifests, after a split of the cluster or the loss of a seeder. A host that reads the
 * other one finds no source, and reports that. This seeder then copies its chunks into the packs of that manifest.
 */
import { isOfImage, publicDomain } from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId, PackDescriptor, PackId, PackReference, PeerId } from '@quarry/content';
import { fillFromManifest, fits } from '@quarry/download';
import { createExpiringMap, createKeyedSemaphore, within } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { isComplete } from './adopt-manifest.ts';
import type { AdoptDeps } from './signing-port.ts';

/** Time for which the copy cannot be evicted. A host that needs it later reports again. */
const KEEP_MS = 3_600_000;
/** Pause before the report of one host about one manifest is handled again. */
const RETRY_MS = 5000;
/** Timeout for each request to the host. */
const REQUEST_MS = 20_000;
const MAX_REMEMBERED = 4096;

/** Returns the handler for reports. It takes only records that a trusted seeder has signed, and never throws. */
export function openRestorer(deps: AdoptDeps, lifecycle: Lifecycle): (record: ImageRecord, peer: PeerId) => void {
  const { store, catalog, clock, logger } = deps;
  const { signal } = lifecycle;
  const running = new Map<PeerId, Promise<void>>();
  const handled = createExpiringMap<string, true>(clock, { keepMs: RETRY_MS, maxWeight: MAX_REMEMBERED });
  const kept = new Map<ManifestId, { readonly record: ImageRecord; readonly release: () => void }>();
  const inTurn = createKeyedSemaphore(1);

  const keep = (record: ImageRecord, reference: PackReference): void => {
    kept.get(record.manifest)?.release();
    const release = (): void => {
      cancel();
      reference.release();
      kept.delete(record.manifest);
    };
    const cancel = clock.after(KEEP_MS, release);
    kept.set(record.manifest, { record, release });
  };
  const stopWatching = catalog.onChange((ref, records) => {
    for (const { record, release } of kept.values()) if (record.ref === ref && records.length === 0) release();
  });
  lifecycle.onClose('copies for other manifests', async () => {
    await Promise.all(running.values());
    stopWatching();
    handled.clear();
    for (const { release } of kept.values()) release();
  });

  const restore = async (record: ImageRecord, peer: PeerId): Promise<void> => {
    const source = await findOwnCopy(deps, record);
    const manifest = source && (await requestManifest(deps, record, peer, { signal }));
    if (!source || !manifest || isComplete(deps, manifest)) return;
    const descriptors = await requestDescriptors(deps, manifest, peer, { signal });
    if (!descriptors) return;
    const reference = store.reference(manifest.packs);
    try {
      const fill = () => fillFromManifest(deps, { manifest, descriptors }, source, { signal });
      await inTurn(manifest.id, fill, { signal });
      // An earlier version of a file has the same name, and other bytes.
      if (!isComplete(deps, manifest)) return;
      keep(record, store.reference(manifest.packs));
      logger.info('this seeder also serves another manifest of an image', { image: record.ref, manifest: manifest.id });
    } finally {
      reference.release();
    }
  };

  return (record, peer) => {
    const report = `${peer} ${record.manifest}`;
    if (signal.aborted || running.has(peer) || handled.get(report)) return;
    const logFailure = (error: unknown): void => {
      if (!signal.aborted) logger.warn('cannot serve another manifest of an image', { image: record.ref, error });
    };
    const finish = (): void => {
      handled.set(report, true);
      running.delete(peer);
    };
    running.set(peer, restore(record, peer).catch(logFailure).finally(finish));
  };
}

/** This seeder's own, different manifest under the same name. Private chunks are copied only within one image. */
async function findOwnCopy({ catalog, signer }: AdoptDeps, record: ImageRecord): Promise<Manifest | undefined> {
  const records = await catalog.findRecords(record.ref);
  const own = records.find(({ publisher }) => Buffer.compare(publisher, signer.publicKey) === 0);
  if (!own || own.manifest === record.manifest || own.domain !== record.domain) return undefined;
  return own.domain === publicDomain || isOfImage(own)(record) ? await catalog.findManifest(own.manifest) : undefined;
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

async function requestDescriptors(
  { store, swarm, clock }: AdoptDeps,
  manifest: Manifest,
  peer: PeerId,
  { signal }: Abortable,
): Promise<Map<PackId, PackDescriptor> | undefined> {
  const descriptors = new Map<PackId, PackDescriptor>();
  for (const pack of manifest.packs) {
    const secret = manifest.secrets.get(pack);
    const request = (options: Abortable) => swarm.requestDescriptor(peer, pack, { ...options, secret });
    const descriptor = (await store.findPack(pack, { signal })) ?? (await within(clock, REQUEST_MS, signal, request));
    if (!descriptor) return undefined;
    descriptors.set(pack, descriptor);
  }
  return descriptors;
}
