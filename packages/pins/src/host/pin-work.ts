/** What a host does for one pin. Each owner has its `PinWork`, and `../open-pins.ts` lists them. */
import { countChunks, plainBytesOf } from '@quarry/content';
import type { ImageCatalog, ImageRecord, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { isTrusted, type FoundManifest, type Trust } from '@quarry/download';
import { rangeNeeds } from '@quarry/image';
import type { ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { PinName, PinProgress } from '../pin.ts';
import type { ReplicaCapacity, PinNeeds } from './decide-space.ts';
import type { Pin, SavedPin } from './pin-table.ts';

/** One attempt to complete a pin. */
export interface PinJob extends Abortable {
  readonly pin: Pin;
  /** From the request. Undefined for a pin of an earlier run of the daemon. */
  readonly record: ImageRecord | undefined;
  /** Whether the pin stays `complete` during this attempt. See `repeatLater`. */
  readonly isComplete: boolean;
  /** The packs that this attempt and earlier ones have pinned. */
  savedPacks(): readonly PackId[];
  /** The saved pins of this host, with this one as soon as it is saved. */
  savedPins(): Iterable<SavedPin>;
  /** Reserves space in the cache. @throws PinError PIN_REFUSED */
  reserve(needs: PinNeeds): Promise<void>;
  readonly readCapacity: () => Promise<ReplicaCapacity & { readonly isVacating: boolean }>;
  /** Pins these packs. Afterwards the pin survives a restart. */
  save(packs: readonly PackId[]): Promise<void>;
  showProgress(read: () => PinProgress): void;
  /** Requests another attempt although this one succeeds, after the same pause as for a failure. */
  repeatLater(): void;
}

export interface PinWork {
  /** Resolves when the host has the chunks. A partial pin resolves to what it lacks. PIN_REFUSED ends the pin. */
  complete(job: PinJob): Promise<string | undefined>;
  /** Runs after the end of the pin, when its packs are no longer pinned. `others` are the pins that remain. */
  cleanUp?(ended: SavedPin, others: () => Iterable<SavedPin>): Promise<void>;
}

/** The record and the manifest of a pin, if the catalog has them. An earlier cluster key does not count. */
export async function findListed(
  { catalog, trust }: { readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest'>; readonly trust: Trust },
  { image, manifest: id }: Omit<PinName, 'owner'>,
): Promise<FoundManifest | undefined> {
  const record = (await catalog.findRecords(image)).find((one) => one.manifest === id && isTrusted(trust, one));
  const manifest = record && (await catalog.findManifest(id));
  return record && manifest && { record, manifest };
}

/** The parts of an image that lie in these packs, in ascending order. */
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

/** The chunks that an image has in the described packs. @throws ImageError IMAGE_BAD_MANIFEST */
export async function needsOf(manifest: Manifest, descriptors: ReadonlyMap<PackId, PackDescriptor>): Promise<PinNeeds> {
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  const chunks = await rangeNeeds(manifest, descriptorOf, rangesInPacks(manifest, new Set(descriptors.keys())));
  const meanChunkBytes = new Map<PackId, number>();
  for (const [pack, set] of chunks) meanChunkBytes.set(pack, plainBytesOf(descriptorOf(pack), set) / countChunks(set));
  return { chunks, meanChunkBytes };
}
