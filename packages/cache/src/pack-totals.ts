import type { PackContent } from './present-chunks.ts';

/**
 * Sums and indexes that follow each change of a pack. A seeder knows hundreds of thousands of packs, most of them
 * without chunks, so a question about one image or about the used space must not visit them all.
 */
export class PackTotals<Pack> {
  presentBytes = 0;
  /** The packs that have chunks in files of the cache. */
  readonly cached: Set<Pack> = new Set();
  /** The packs with places in an image file of the cache. */
  readonly inImageFiles: Set<Pack> = new Set();
  /** The packs by the path of their source. */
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
