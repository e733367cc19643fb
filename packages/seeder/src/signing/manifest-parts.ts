import type { Manifest, PackId } from '@quarry/content';

/** The pack index of an extent of zeros. */
const ZEROS = -1;
/** A part has up to 32 GiB of chunks, whose descriptors take 18 MiB of memory. */
const PACKS_PER_PART = 128;

/** The manifest with zeros in place of the chunks of all other packs. */
export function withOnlyPacks(manifest: Manifest, wanted: Pick<ReadonlySet<PackId>, 'has'>): Manifest {
  const packs = manifest.packs.filter((pack) => wanted.has(pack));
  const indexOf = new Map(packs.map((pack, index) => [pack, index]));
  const newIndexes = manifest.packs.map((pack) => indexOf.get(pack));
  const extents = { ...manifest.extents, packs: manifest.extents.packs.map((index) => newIndexes[index] ?? ZEROS) };
  return { ...manifest, packs, extents };
}

/** Divides a manifest by its packs, so that the descriptors of a large image are never all in memory. */
export function* manifestParts(manifest: Manifest): Generator<Manifest> {
  for (let at = 0; at < manifest.packs.length; at += PACKS_PER_PART)
    yield withOnlyPacks(manifest, new Set(manifest.packs.slice(at, at + PACKS_PER_PART)));
}
