/** An unshelve is the base file of the snapshot, and a disk with the clusters that differ from the original image. */
import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import type { BytesBySource } from '@quarry/content';
import { fillFromCopy, openImageFile, type ImageFile } from '@quarry/download';
import type { Abortable } from '@quarry/runtime';
import type { BaseFile, NewDisk } from '../placer/placer.ts';
import { compareDisks, digestsOfView, rangesOf } from './compare-disks.ts';
import type { Originals } from './originals.ts';
import type { DiskPlan } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { provideBaseFile } from './provide-base-file.ts';
import { readClusters } from './read-clusters.ts';

/**
 * Gets the base file and the disk of an unshelve, and gives both to `place`. Bytes of the snapshot that were not
 * fetched count as `local`.
 * @throws as `Originals.provide`, `provideBaseFile` and `readClusters`
 */
export async function placeDisk(
  deps: PreparerDeps & { readonly originals: Originals },
  { image, view, instance, original, lazyObstacle }: DiskPlan & { readonly lazyObstacle: string | undefined },
  place: (file: BaseFile, disk: NewDisk) => Promise<void>,
  { signal }: Abortable,
): Promise<BytesBySource> {
  const { clock, planMs: stallMs, originals } = deps;
  const { manifest } = view;
  await using snapshot = openImageFile(deps, view);
  const backing = original && (await originals.provide(original, { lazyObstacle, signal }));
  if (backing && backing.rawBytes > manifest.imageBytes) throw new Error('it is smaller than its original image');
  const digests = digestsOfView(manifest, await snapshot.describe(undefined, { signal }));
  const { data, zeroed, shared } = compareDisks(digests, backing?.digests ?? []);
  const copy = backing?.path;

  async function* bytes(): AsyncGenerator<Uint8Array, void, undefined> {
    yield new Uint8Array(data.buffer);
    yield new Uint8Array(zeroed.buffer);
    yield* readClusters(snapshot, data, { clock, stallMs, signal });
  }
  const disk = { instance, original: original?.ref, dataCount: data.length, zeroedCount: zeroed.length };
  // The snapshot's base file also needs the clusters that the guest has not changed. The store may not have them.
  const unchanged = rangesOf(shared, manifest.imageBytes);
  const prefill = async (whole: ImageFile): Promise<void> => {
    if (copy === undefined) return;
    await using opened = await open(copy, constants.O_NOFOLLOW);
    await fillFromCopy(deps, whole, { copy: opened, ranges: unchanged }, { signal });
  };
  const idle = { copy, isLocal: copy !== undefined || unchanged.every((range) => snapshot.has(range)) };
  const wanted = { image: image.ref, view, lazyObstacle, idle, prefill };
  const provided = await provideBaseFile(deps, wanted, (file) => place(file, { ...disk, bytes: bytes() }), { signal });

  const peer = provided.bytesBySource.peer + snapshot.progress().peer;
  const seeder = provided.bytesBySource.seeder + snapshot.progress().seeder;
  return { local: Math.max(0, image.imageBytes - peer - seeder), peer, seeder, origin: 0 };
}
