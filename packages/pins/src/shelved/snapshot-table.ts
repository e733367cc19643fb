/**
 * Caches the image record and size of each snapshot, so that a placement round does not read thousands of manifests.
 */
import { countChunks, possibleRawImageRef } from '@quarry/content';
import type { ImageRecord, ImageRef, PackId, UsedChunks } from '@quarry/content';
import { packSizesOf, sumOf, totalBytesOf, unionOf } from '../host/decide-space.ts';
import type { PinStatus } from '../pin.ts';
import type { Snapshot } from './replica-facts.ts';
import { findSigned, readNeeds, type GlanceSnapshot, type SnapshotCache } from './snapshots.ts';

/** The seeder computes sizes itself, because a malicious host could otherwise charge any size to a project. */
export type SnapshotSize = Pick<Snapshot, 'bytes' | 'basePacks' | 'baseBytes'>;

export interface SizedRecord {
  readonly record: ImageRecord;
  readonly size: SnapshotSize;
}

/**
 * Estimates the size of a snapshot that no seeder has read. Glance does not report how much of a file is compressed,
 * zero or unchanged, so the estimate extrapolates from a sample: the signed snapshot of the same base image that is
 * closest in size.
 */
export type Estimate = (snapshot: Pick<GlanceSnapshot, 'imageBytes' | 'baseImage' | 'format'>) => Promise<SnapshotSize>;

export interface SnapshotTable {
  /**
   * Finds a snapshot's record and size, preferring the record whose manifest is pinned. Resolves to undefined if this
   * seeder has no record, or is missing pack descriptors.
   */
  find(image: ImageRef, pins: readonly PinStatus[]): Promise<SizedRecord | undefined>;
  /** Creates an estimator whose samples are the snapshots that `find` has returned so far. */
  createEstimate(): Estimate;
  /** Whether this seeder's own cache holds all chunks in the own packs of an image that `find` has returned. */
  isInCache(image: ImageRef): boolean;
  /** Drops the entries for which `isKept` returns false. */
  retain(isKept: (image: ImageRef) => boolean): void;
}

/**
 * Without a sample, at least this fraction of a snapshot is assumed to have changed, however large its base image is.
 */
const MIN_CHANGED_FRACTION = 1 / 8;
/**
 * Caps the estimate at this multiple of the file size, because the sample may belong to another tenant and a small
 * compressed file can expand enormously.
 */
const MAX_GROWTH = 4;

interface Row extends SizedRecord {
  readonly privatePacks: readonly PackId[];
  /** Whether the snapshot borrows packs from a private base image. */
  readonly isBorrowing: boolean;
  readonly reportedBytes: number;
}

export function createSnapshotTable(
  deps: SnapshotCache & { readonly describe: (image: ImageRef) => GlanceSnapshot | undefined },
): SnapshotTable {
  const rows = new Map<ImageRef, Row>();
  const find: SnapshotTable['find'] = async (image, pins) => {
    const isPinned = ({ manifest }: ImageRecord): boolean => pins.some((pin) => pin.manifest === manifest);
    // Ignore a record whose dedup scope belongs to a previous owner of the image, because hosts would not use it.
    const hasOwner = ({ dedupScope }: ImageRecord): boolean =>
      dedupScope === (deps.describe(image)?.dedupScope ?? dedupScope);
    const earlier = rows.get(image);
    if (earlier && !hasOwner(earlier.record)) rows.delete(image);
    const known = rows.get(image);
    // Recompute the size when the reported size changes, because a replica grows once its raw image is signed.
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
      // A snapshot that a seeder reads from the Glance store never borrows, so one that does would be a misleading sample.
      const candidates = rows.values().filter(({ isBorrowing }) => !isBorrowing);
      const samples = Map.groupBy(candidates, ({ record }) => deps.describe(record.ref)?.baseImage);
      return async ({ imageBytes, baseImage, format }) => {
        const base = baseImage && (await find(baseImage, []));
        const sample = closestTo(imageBytes, (baseImage && samples.get(baseImage)) ?? []);
        // A retired base image has no record, but the sample still lists its packs.
        const { basePacks = new Map<PackId, number>(), baseBytes = 0 } = (base ?? sample)?.size ?? {};
        // A snapshot in raw format is as large as the flavor's disk, so assume that it is mostly zeros. A wrong guess
        // corrects itself, because this snapshot becomes a sample for later estimates.
        const isSparse = format === 'raw' && base !== undefined;
        const guessedFraction = Math.max(MIN_CHANGED_FRACTION, isSparse ? 0 : 1 - baseBytes / imageBytes);
        const fraction = sample ? Math.min(MAX_GROWTH, sample.size.bytes / sample.record.imageBytes) : guessedFraction;
        return { bytes: Math.ceil(fraction * imageBytes), basePacks, baseBytes };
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

async function readSize(
  deps: SnapshotCache,
  image: ImageRef,
): Promise<Pick<Row, 'size' | 'privatePacks' | 'isBorrowing'> | undefined> {
  const file = await readNeeds(deps, image);
  if (!file) return undefined;
  const rawImageRef = possibleRawImageRef(image);
  const rawImage = (rawImageRef && (await readNeeds(deps, rawImageRef))) ?? file;
  const isOwn = (pack: PackId): boolean => file.ownPacks.has(pack) || rawImage.ownPacks.has(pack);
  const select = ({ chunks, meanChunkBytes }: UsedChunks, which: (pack: PackId) => boolean): UsedChunks => ({
    chunks: new Map(chunks.entries().filter(([pack]) => which(pack))),
    meanChunkBytes,
  });
  const both = unionOf([{ needs: file }, { needs: rawImage }]);
  const own = select(both, isOwn);
  // When a base image is compressed, snapshots share chunks only with its raw image.
  const basePacks = packSizesOf(select(own.chunks.size > 0 ? both : rawImage, (pack) => !isOwn(pack)));
  const size = { bytes: totalBytesOf(own), basePacks, baseBytes: sumOf(basePacks.values()) };
  return { size, privatePacks: [...own.chunks.keys()], isBorrowing: file.privateBase !== undefined };
}
