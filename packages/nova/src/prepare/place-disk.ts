/** An unshelve is the base file of the snapshot, and a disk with the clusters that differ from the original image. */
import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import { receivedOf } from '@quarry/content';
import { fillFromCopy, openImageFile, type ImageFile } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/records';
import type { Abortable } from '@quarry/runtime';
import type { BaseFile, NewDisk } from '../placer/placer.ts';
import { compareDisks, digestsOfView, rangesOf } from './compare-disks.ts';
import type { BackingFile, Originals } from './originals.ts';
import type { DiskPlan } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { provideBaseFile } from './provide-base-file.ts';
import { readClusters } from './read-clusters.ts';

type Unshelve = DiskPlan & { readonly lazyObstacle: string | undefined };
type Place = (file: BaseFile, disk: NewDisk) => Promise<void>;

/**
 * Gets the base file and the disk of an unshelve, and gives both to `place`. Resolves to the number of bytes that it
 * has fetched for the snapshot. An original image that the host lacks is a download of its own.
 * @throws as `Originals.provide`, `provideBaseFile` and `readClusters`
 */
export async function placeDisk(
  deps: PreparerDeps & { readonly originals: Originals },
  unshelve: Unshelve,
  place: Place,
  { signal }: Abortable,
): Promise<number> {
  const { image, view, original, lazyObstacle } = unshelve;
  const beganMs = deps.clock.now();
  await using snapshot = openImageFile(deps, view);
  const backing = original && (await deps.originals.provide(original, { lazyObstacle, signal }));
  if (backing && backing.rawBytes > view.manifest.imageBytes) throw new Error('it is smaller than its original image');
  const start = { image: image.ref, via: 'unshelve', totalBytes: image.imageBytes, beganMs, signal } as const;
  return await deps.downloads.run(start, async (download) => {
    download.follow(snapshot);
    await placeChanges(deps, { ...unshelve, snapshot, backing }, place, { download, signal });
    return receivedOf(download.bytes().bytesBySource);
  });
}

async function placeChanges(
  deps: PreparerDeps,
  unshelve: Unshelve & { readonly snapshot: ImageFile; readonly backing: BackingFile | undefined },
  place: Place,
  { download, signal }: Abortable & { readonly download: RunningDownload },
): Promise<void> {
  const { clock, planMs: stallMs } = deps;
  const { image, view, instance, original, lazyObstacle, snapshot, backing } = unshelve;
  const { manifest } = view;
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
  const wanted = { image: image.ref, view, lazyObstacle, idle, prefill, download };
  await provideBaseFile(deps, wanted, (file) => place(file, { ...disk, bytes: bytes() }), { signal });
}
