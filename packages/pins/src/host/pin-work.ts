/** The work that a host performs for a pin. Each pin owner has its own `PinWork`, registered in `../open-pins.ts`. */
import { countChunks, plainBytesOf } from '@quarry/content';
import type { ImageCatalog, ImageRecord, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { isTrusted, type FoundManifest, type Trust } from '@quarry/download';
import { rangeNeeds } from '@quarry/image';
import type { ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { PinName, PinProgress } from '../pin.ts';
import type { ReplicaCapacity, PinNeeds } from './decide-space.ts';
import type { Pin, SavedPin } from './pin-table.ts';

/** One attempt to download and retain the chunks that a pin requires. */
export interface PinJob extends Abortable {
  readonly pin: Pin;
  /** The image record from the request. Undefined for a pin loaded from a previous daemon run. */
  readonly record: ImageRecord | undefined;
  /** Whether this is a retry of a pin that remains `complete` throughout the attempt. See `repeatLater`. */
  readonly isComplete: boolean;
  /** The packs pinned by this and earlier attempts. */
  savedPacks(): readonly PackId[];
  /** All saved pins on this host, including this one once it has been saved. */
  savedPins(): Iterable<SavedPin>;
  /** Reserves space in the cache. @throws PinError PIN_REFUSED */
  reserve(needs: PinNeeds): Promise<void>;
  readonly readCapacity: () => Promise<ReplicaCapacity & { readonly isVacating: boolean }>;
  /** Pins these packs and persists the pin, so that it survives a restart. */
  save(packs: readonly PackId[]): Promise<void>;
  showProgress(read: () => PinProgress): void;
  /** Schedules another attempt even if this one succeeds, with the same backoff as after a failure. */
  repeatLater(): void;
}

export interface PinWork {
  /**
   * Resolves once the host has the chunks. For a partial pin, the result describes what is missing. Rejecting with
   * PIN_REFUSED removes the pin.
   */
  complete(job: PinJob): Promise<string | undefined>;
  /** Runs after the pin is removed and its packs are unpinned. `others` returns the remaining pins. */
  cleanUp?(ended: SavedPin, others: () => Iterable<SavedPin>): Promise<void>;
}

/**
 * Looks up a pin's image record and manifest in the local catalog, ignoring records signed with a previous cluster key.
 */
export async function findListed(
  { catalog, trust }: { readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest'>; readonly trust: Trust },
  { image, manifest: id }: Omit<PinName, 'owner'>,
): Promise<FoundManifest | undefined> {
  const record = (await catalog.findRecords(image)).find((one) => one.manifest === id && isTrusted(trust, one));
  const manifest = record && (await catalog.findManifest(id));
  return record && manifest && { record, manifest };
}

/** Returns the byte ranges of an image that are stored in the `chosen` packs, in ascending order. */
export function rangesInPacks({ extents, packs }: Manifest, chosen: ReadonlySet<PackId>): readonly ImageRange[] {
  const ranges: { from: number; to: number }[] = [];
  for (let extent = 0; extent < extents.count; extent += 1) {
    const pack = packs[extents.packs[extent] ?? -1];
    if (pack === undefined || !chosen.has(pack)) continue;
    const from = extents.offsets[extent] ?? 0;
    const to = extents.offsets[extent + 1] ?? 0;
    const last = ranges.at(-1);
    if (last?.to === from) last.to = to;
    else ranges.push({ from, to });
  }
  return ranges;
}

/**
 * Returns the chunks that an image uses in the packs for which `descriptors` has an entry.
 * @throws ImageError IMAGE_BAD_MANIFEST
 */
export async function needsOf(manifest: Manifest, descriptors: ReadonlyMap<PackId, PackDescriptor>): Promise<PinNeeds> {
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  const chunks = await rangeNeeds(manifest, descriptorOf, rangesInPacks(manifest, new Set(descriptors.keys())));
  const meanChunkBytes = new Map<PackId, number>();
  for (const [pack, set] of chunks) meanChunkBytes.set(pack, plainBytesOf(descriptorOf(pack), set) / countChunks(set));
  return { chunks, meanChunkBytes };
}
