/** Remembers the record and the size of each snapshot with a copy. A round must not read thousands of manifests. */
import { possibleViewRef } from '@quarry/content';
import type { ImageRecord, ImageRef } from '@quarry/content';
import { totalBytesOf, unionOf } from '../host/decide-space.ts';
import type { PinStatus } from '../pin.ts';
import { readNeeds, type ReadinessDeps } from './readiness.ts';
import { findSigned } from './snapshots.ts';

export type SnapshotTableDeps = Pick<ReadinessDeps, 'store' | 'catalog' | 'trust'>;

export interface SizedRecord {
  readonly record: ImageRecord;
  /** The size of its private chunks. The seeder counts them itself, because a host could charge a project any size. */
  readonly bytes: number;
}

export interface SnapshotTable {
  /** Prefers the record whose manifest is pinned. Undefined if this seeder has none, or lacks its descriptors. */
  find(image: ImageRef, pins: readonly PinStatus[]): Promise<SizedRecord | undefined>;
  /** Forgets all other images. */
  retain(images: Pick<ReadonlySet<ImageRef>, 'has'>): void;
}

export function createSnapshotTable(deps: SnapshotTableDeps): SnapshotTable {
  const rows = new Map<ImageRef, SizedRecord & { readonly reportedBytes: number }>();
  return {
    async find(image, pins) {
      const isPinned = ({ manifest }: ImageRecord): boolean => pins.some((pin) => pin.manifest === manifest);
      const known = rows.get(image);
      // A copy grows when its guest view is signed.
      const reportedBytes = Math.max(0, ...pins.map(({ wantedBytes }) => wantedBytes));
      if (known?.reportedBytes === reportedBytes && isPinned(known.record)) return known;
      const records = await findSigned(deps, image);
      const record = records.find(isPinned) ?? records[0];
      const bytes = record && (await readPrivateBytes(deps, image));
      if (!record || bytes === undefined) return undefined;
      rows.set(image, { record, bytes, reportedBytes });
      return { record, bytes };
    },
    retain(images) {
      for (const image of rows.keys()) if (!images.has(image)) rows.delete(image);
    },
  };
}

async function readPrivateBytes(deps: SnapshotTableDeps, image: ImageRef): Promise<number | undefined> {
  const file = await readNeeds(deps, image);
  if (!file) return undefined;
  const viewRef = possibleViewRef(image);
  const view = (viewRef && (await readNeeds(deps, viewRef))) ?? file;
  const { chunks, meanChunkBytes } = unionOf([{ needs: file }, { needs: view }]);
  const own = chunks.entries().filter(([pack]) => deps.store.access(pack)?.kind === 'secret');
  return totalBytesOf({ chunks: new Map(own), meanChunkBytes });
}
