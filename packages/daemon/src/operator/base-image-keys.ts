import type { ImageCatalog, ImageRef, PeerId } from '@quarry/content';
import { setRecent, type Lifecycle } from '@quarry/runtime';
import type { RecordKey } from './host-events.ts';

const MAX_UNSIGNED = 4096;

/**
 * The manifest of a snapshot that borrows packs contains the key of its private base image, so releasing the snapshot's
 * key releases both. Wraps `recordKey` to log the second release too. A host can receive a snapshot's key before the
 * snapshot is signed, in which case the second release is logged once this seeder has the manifest.
 */
export function withBaseImageKeys(
  recordKey: RecordKey,
  catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest' | 'onChange'>,
  lifecycle: Pick<Lifecycle, 'onClose'>,
): RecordKey {
  const recipients = new Map<ImageRef, Set<PeerId>>();

  const recordBaseKeys = async (image: ImageRef): Promise<void> => {
    const records = await catalog.findRecords(image);
    const manifests = await Promise.all(records.map(({ manifest }) => catalog.findManifest(manifest)));
    if (manifests.length === 0) return;
    const peers = recipients.get(image) ?? [];
    recipients.delete(image);
    for (const base of manifests.flatMap((manifest) => manifest?.privateBase?.key.ref ?? []))
      for (const peer of peers) await recordKey(peer, base, 'base');
  };
  // If the cache is unusable, the recipients stay in the map until the image's records change.
  const tryRecording = (image: ImageRef): Promise<void> => recordBaseKeys(image).catch(() => {});

  const stopWatching = catalog.onChange((image) => {
    if (recipients.has(image)) void tryRecording(image);
  });
  lifecycle.onClose('the audit of base image keys', stopWatching);

  return async (peer, image, reason) => {
    await recordKey(peer, image, reason);
    setRecent(recipients, image, new Set(recipients.get(image)).add(peer), MAX_UNSIGNED);
    await tryRecording(image);
  };
}
