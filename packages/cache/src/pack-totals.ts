import type { PackContent } from './present-chunks.ts';

/**
 * Totals and secondary indexes that are updated incrementally on every change to a pack. A seeder tracks hundreds of
 * thousands of packs, most of them without chunks, so a query about one image or about space usage must not scan them
 * all.
 */
export class PackTotals<Pack> {
  presentBytes = 0;
  /** Packs that have chunks on disk. */
  readonly cached: Set<Pack> = new Set();
  /** Packs that store chunks in an image file. */
  readonly inImageFiles: Set<Pack> = new Set();
  /** Packs grouped by the path of their source file. */
  readonly bySource: Map<string, Set<Pack>> = new Map();

  change(pack: Pack, before: PackContent, after: PackContent): void {
    this.presentBytes += after.presentBytes - before.presentBytes;
    if (after.presentBytes > 0) this.cached.add(pack);
    else this.cached.delete(pack);
    if (after.source) this.inImageFiles.add(pack);
    else this.inImageFiles.delete(pack);
    if (before.source?.path === after.source?.path) return;
    if (before.source) this.#leave(pack, before.source.path);
    if (after.source) this.#enter(pack, after.source.path);
  }

  #enter(pack: Pack, path: string): void {
    const packs = this.bySource.get(path) ?? new Set();
    this.bySource.set(path, packs.add(pack));
  }

  #leave(pack: Pack, path: string): void {
    const packs = this.bySource.get(path);
    packs?.delete(pack);
    if (packs?.size === 0) this.bySource.delete(path);
  }
}
