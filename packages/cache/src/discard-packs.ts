// Removes the packs of deleted images, and the image files that contain their data.
import { dirname } from 'node:path';
import type { DiscardReport, PackId } from '@quarry/content';
import { vacateFile } from './leave-source.ts';
import { imageFilePrefix } from './cache-directory.ts';
import type { PackCacheParts } from './cache-parts.ts';

interface Discarded {
  readonly packs: Iterable<PackId>;
  readonly names: readonly string[];
  readonly isUsed: (pack: PackId) => boolean;
}

/** Discards packs one at a time. Calls `check` between packs, and stops if it throws. */
export async function discardPacks(
  parts: PackCacheParts,
  { packs, names, isUsed }: Discarded,
  check: () => void,
): Promise<DiscardReport> {
  const { known, lifecycle, protections, sweeper } = parts;
  const removedPacks: PackId[] = [];
  const referencedPacks: PackId[] = [];
  const pinnedPacks: PackId[] = [];
  const ids = new Set(packs);
  const paths = imageFilesOf(parts, ids, names);
  let bytes = 0;
  for (const id of ids) {
    check();
    const pack = known.find(id);
    if (!pack) continue;
    const { presentBytes } = pack.presence;
    const outcome = await lifecycle.discard(pack);
    if (outcome === 'pinned') pinnedPacks.push(id);
    if (outcome === 'removed') removedPacks.push(id);
    if (outcome === 'referenced') referencedPacks.push(id);
    if (outcome === 'removed' || outcome === 'referenced') bytes += presentBytes;
  }
  // Image files must be deleted too, because they contain the deleted image's data. Packs in such a file that are still
  // needed are copied out first, because Glance may no longer have their data.
  for (const path of paths) {
    if (known.inFile(path).some(({ id }) => pinnedPacks.includes(id))) continue; // the image itself is pinned
    await vacateFile(parts, path, { isNeeded: (id) => isUsed(id) || protections.isWeaklyPinned(id), check });
  }
  await sweeper.sweep();
  return { removedPacks, referencedPacks, pinnedPacks, bytes };
}

/** Returns the image files that store any of the given packs or belong to any of the named images. */
function imageFilesOf(
  { known, directories }: Pick<PackCacheParts, 'known' | 'directories'>,
  packs: ReadonlySet<PackId>,
  names: readonly string[],
): string[] {
  const withPacks = new Set(Array.from(packs, (id) => known.find(id)?.presence.source?.path));
  const isNamed = (path: string): boolean =>
    names.some((name) => path.startsWith(imageFilePrefix(dirname(path), name)));
  return [...known.sourcePaths()].filter((path) => directories.hasFile(path) && (withPacks.has(path) || isNamed(path)));
}
