/** Handles operator pins, which retain whatever this host already has of an image and download nothing. */
import { possibleRawImageRef } from '@quarry/content';
import type { ImageCatalog, ImageRef, Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { dataBytesOf } from '@quarry/image';
import { refusal } from '../pin-error.ts';
import { progressOf } from './decide-space.ts';
import { needsOf } from './pin-work.ts';
import type { PinWork } from './pin-work.ts';

interface LocalDeps {
  readonly cache: Pick<PackCache, 'findPack' | 'present'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest'>;
}

export function createLocalWork({ cache, catalog }: LocalDeps): PinWork {
  return {
    async complete(job) {
      const manifests = await findLocalManifests(catalog, job.pin.image);
      const [first] = manifests;
      if (!first) throw refusal('this host does not have the image. Download it first');
      await job.save([...new Set(manifests.flatMap(({ packs }) => packs))]);
      const descriptors = new Map<PackId, PackDescriptor>();
      for (const pack of first.packs) {
        const descriptor = await cache.findPack(pack);
        if (descriptor) descriptors.set(pack, descriptor);
      }
      const needs = await needsOf(first, descriptors);
      const wantedBytes = dataBytesOf(first);
      const isDescribed = descriptors.size === first.packs.length;
      job.showProgress(() => {
        const progress = progressOf(needs, (pack) => cache.present(pack));
        return isDescribed ? progress : { ...progress, wantedBytes };
      });
      return undefined;
    },
  };
}

/** Returns this host's latest manifests of an image and of its raw image, in that order. */
export async function findLocalManifests(catalog: LocalDeps['catalog'], image: ImageRef): Promise<readonly Manifest[]> {
  const manifests: Manifest[] = [];
  for (const ref of [image, possibleRawImageRef(image) ?? []].flat()) {
    const [record] = await catalog.findRecords(ref);
    const manifest = record && (await catalog.findManifest(record.manifest));
    if (manifest) manifests.push(manifest);
  }
  return manifests;
}
