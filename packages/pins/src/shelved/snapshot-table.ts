/** Remembers the record and the size of each snapshot. A round must not read thousands of manifests. */
import { countChunks, possibleRawImageRef } from '@quarry/content';
import type { ImageRecord, ImageRef, PackId, UsedChunks } from '@quarry/content';
import { packSizesOf, sumOf, totalBytesOf, unionOf } from '../host/decide-space.ts';
import type { PinStatus } from '../pin.ts';
import type { Snapshot } from './replica-facts.ts';
import { findSigned, readNeeds, type GlanceSnapshot, type SnapshotCache } from './snapshots.ts';

/** The seeder counts the size itself, because a host could charge a project any size. */
export type SnapshotSize = Pick<Snapshot, 'bytes' | 'basePacks' | 'baseBytes'>;

export interface SizedRecord {
  readonly record: ImageRecord;
  readonly size: SnapshotSize;
}

/**
 * The size of a snapshot that no seeder has read. Glance does not say how much of a file is compressed, zeros or
 * unchanged. So the signed snapshot of the same base image that is closest in size serves as a sample.
 */
export type Estimate = (snapshot: Pick<GlanceSnapshot, 'imageBytes' | 'baseImage' | 'format'>) => Promise<SnapshotSize>;

export interface SnapshotTable {
  /** Prefers the record whose manifest is pinned. Undefined if this seeder has none, or lacks its descriptors. */
  find(image: ImageRef, pins: readonly PinStatus[]): Promise<SizedRecord | undefined>;
  /** The result learns from the snapshots that `find` has returned so far. */
  createEstimate(): Estimate;
  /** Whether this seeder's own cache has all private chunks of an image that `find` has returned. */
  isInCache(image: ImageRef): boolean;
  /** Forgets the images for which `isKept` returns false. */
  retain(isKept: (image: ImageRef) => boolean): void;
}

/** Without a sample, this part of a snapshot counts as changed at least, however large its base image is. */
const MIN_CHANGED_PART = 1 / 8;
/** The sample may be another tenant's, and a small compressed file can hold much. */
const MAX_GROWTH = 4;

interface Row extends SizedRecord {
  readonly privatePacks: readonly PackId[];
  readonly reportedBytes: number;
}

export function createSnapshotTable(
  deps: SnapshotCache & { readonly describe: (image: ImageRef) => GlanceSnapshot | undefined },
): SnapshotTable {
  const rows = new Map<ImageRef, Row>();
  const find: SnapshotTable['find'] = async (image, pins) => {
    const isPinned = ({ manifest }: ImageRecord): boolean => pins.some((pin) => pin.manifest === manifest);
    // No host uses a record that names an earlier owner.
    const hasOwner = ({ dedupScope }: ImageRecord): boolean =>
      dedupScope === (deps.describe(image)?.dedupScope ?? dedupScope);
    const earlier = rows.get(image);
    if (earlier && !hasOwner(earlier.record)) rows.delete(image);
    const known = rows.get(image);
    // A copy grows when its raw image is signed.
    const reportedBytes = Math.max(0, ...pins.map(({ wantedBytes }) => wantedBytes));
    if (known?.reportedBytes === reportedBytes && (pins.length === 0 || isPinned(known.record))) return known;
    const records = (await findSigned(deps, image)).filter(hasOwner);
    const record = records.find(isPinned) ?? records[0];
    const sized = record && (await readSize(deps, image));
    if (!record || !sized) return undefined;
    rows.set(image, { record, ...sized, reportedBytes });
    return rows.get(image);
  };
  return {
    find,
    createEstimate() {
      const samples = Map.groupBy(rows.values(), ({ record }) => deps.describe(record.ref)?.baseImage);
      return async ({ imageBytes, baseImage, format }) => {
        const base = baseImage && (await find(baseImage, []));
        const sample = closestTo(imageBytes, (baseImage && samples.get(baseImage)) ?? []);
        // A retired base image has no record, but the sample still has its packs.
        const { basePacks = new Map<PackId, number>(), baseBytes = 0 } = (base ?? sample)?.size ?? {};
        // A raw snapshot has the size of its flavor's disk, and is mostly zeros. If not, it becomes the next sample.
        const isSparse = format === 'raw' && base !== undefined;
        const guessedPart = Math.max(MIN_CHANGED_PART, isSparse ? 0 : 1 - baseBytes / imageBytes);
        const part = sample ? Math.min(MAX_GROWTH, sample.size.bytes / sample.record.imageBytes) : guessedPart;
        return { bytes: Math.ceil(part * imageBytes), basePacks, baseBytes };
      };
    },
    isInCache(image) {
      const isWhole = (pack: PackId): boolean => {
        const present = deps.cache.present(pack);
        return present !== undefined && countChunks(present) === present.chunkCount;
      };
      return rows.get(image)?.privatePacks.every(isWhole) === true;
    },
    retain(isKept) {
      for (const image of rows.keys()) if (!isKept(image)) rows.delete(image);
    },
  };
}

function closestTo(imageBytes: number, rows: readonly Row[]): Row | undefined {
  const distanceOf = ({ record }: Row): number => Math.abs(record.imageBytes - imageBytes);
  return rows.reduce((best, row) => (best && distanceOf(best) <= distanceOf(row) ? best : row), rows[0]);
}

async function readSize(deps: SnapshotCache, image: ImageRef): Promise<Pick<Row, 'size' | 'privatePacks'> | undefined> {
  const file = await readNeeds(deps, image);
  if (!file) return undefined;
  const rawImageRef = possibleRawImageRef(image);
  const rawImage = (rawImageRef && (await readNeeds(deps, rawImageRef))) ?? file;
  const isPrivate = (pack: PackId): boolean => deps.cache.access(pack)?.kind === 'secret';
  const select = ({ chunks, meanChunkBytes }: UsedChunks, which: (pack: PackId) => boolean): UsedChunks => ({
    chunks: new Map(chunks.entries().filter(([pack]) => which(pack))),
    meanChunkBytes,
  });
  const both = unionOf([{ needs: file }, { needs: rawImage }]);
  const own = select(both, isPrivate);
  // Snapshots share only the raw form of a compressed base image.
  const basePacks = packSizesOf(select(own.chunks.size > 0 ? both : rawImage, (pack) => !isPrivate(pack)));
  const size = { bytes: totalBytesOf(own), basePacks, baseBytes: sumOf(basePacks.values()) };
  return { size, privatePacks: [...own.chunks.keys()] };
}
