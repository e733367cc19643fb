/** Remembers the record and the size of each snapshot. A round must not read thousands of manifests. */
import { possibleViewRef } from '@quarry/content';
import type { ImageRecord, ImageRef, PackId, UsedChunks } from '@quarry/content';
import { packSizesOf, sumOf, totalBytesOf, unionOf } from '../host/decide-space.ts';
import type { PinStatus } from '../pin.ts';
import type { Snapshot } from './copy-facts.ts';
import { findSigned, readNeeds, type GlanceSnapshot, type SnapshotStore } from './snapshots.ts';

/** The seeder counts the size itself, because a host could charge a project any size. */
export type SnapshotSize = Pick<Snapshot, 'bytes' | 'basePacks' | 'baseBytes'>;

export interface SizedRecord {
  readonly record: ImageRecord;
  readonly size: SnapshotSize;
}

export interface SnapshotTable {
  /** Prefers the record whose manifest is pinned. Undefined if this seeder has none, or lacks its descriptors. */
  find(image: ImageRef, pins: readonly PinStatus[]): Promise<SizedRecord | undefined>;
  /** For a snapshot that no seeder has read. It assumes that the guest has left its base image as it was. */
  estimate(snapshot: Pick<GlanceSnapshot, 'imageBytes' | 'baseImage'>): Promise<SnapshotSize>;
  /** Forgets the images for which `isKept` returns false. */
  retain(isKept: (image: ImageRef) => boolean): void;
}

/** The part of a snapshot that counts as changed at least, however large the base image is that it names. */
const MIN_CHANGED_PART = 1 / 8;

export function createSnapshotTable(deps: SnapshotStore): SnapshotTable {
  const rows = new Map<ImageRef, SizedRecord & { readonly reportedBytes: number }>();
  const find: SnapshotTable['find'] = async (image, pins) => {
    const isPinned = ({ manifest }: ImageRecord): boolean => pins.some((pin) => pin.manifest === manifest);
    const known = rows.get(image);
    // A copy grows when its guest view is signed.
    const reportedBytes = Math.max(0, ...pins.map(({ wantedBytes }) => wantedBytes));
    if (known?.reportedBytes === reportedBytes && (pins.length === 0 || isPinned(known.record))) return known;
    const records = await findSigned(deps, image);
    const record = records.find(isPinned) ?? records[0];
    const size = record && (await readSize(deps, image));
    if (!record || !size) return undefined;
    rows.set(image, { record, size, reportedBytes });
    return { record, size };
  };
  return {
    find,
    async estimate({ imageBytes, baseImage }) {
      const base = baseImage && (await find(baseImage, []));
      const { basePacks = new Map<PackId, number>(), baseBytes = 0 } = base?.size ?? {};
      return {
        bytes: Math.ceil(Math.max(imageBytes - baseBytes, MIN_CHANGED_PART * imageBytes)),
        basePacks,
        baseBytes,
      };
    },
    retain(isKept) {
      for (const image of rows.keys()) if (!isKept(image)) rows.delete(image);
    },
  };
}

async function readSize(deps: SnapshotStore, image: ImageRef): Promise<SnapshotSize | undefined> {
  const file = await readNeeds(deps, image);
  if (!file) return undefined;
  const viewRef = possibleViewRef(image);
  const view = (viewRef && (await readNeeds(deps, viewRef))) ?? file;
  const isPrivate = (pack: PackId): boolean => deps.store.access(pack)?.kind === 'secret';
  const select = ({ chunks, meanChunkBytes }: UsedChunks, which: (pack: PackId) => boolean): UsedChunks => ({
    chunks: new Map(chunks.entries().filter(([pack]) => which(pack))),
    meanChunkBytes,
  });
  const both = unionOf([{ needs: file }, { needs: view }]);
  const own = select(both, isPrivate);
  // Snapshots share only the raw form of a compressed base image.
  const basePacks = packSizesOf(select(own.chunks.size > 0 ? both : view, (pack) => !isPrivate(pack)));
  return { bytes: totalBytesOf(own), basePacks, baseBytes: sumOf(basePacks.values()) };
}
