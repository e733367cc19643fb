import type { Manifest, PackId } from '@quarry/content';

/** The pack index that marks an extent of zeros. */
const ZEROS = -1;
/** A part covers up to 32 GiB of chunks, whose descriptors take 18 MiB of memory. */
const PACKS_PER_PART = 128;

/** Returns a copy of the manifest in which chunks outside the `wanted` packs are replaced with zeros. */
export function withOnlyPacks(manifest: Manifest, wanted: Pick<ReadonlySet<PackId>, 'has'>): Manifest {
  const packs = manifest.packs.filter((pack) => wanted.has(pack));
  const indexOf = new Map(packs.map((pack, index) => [pack, index]));
  const newIndexes = manifest.packs.map((pack) => indexOf.get(pack));
  const extents = { ...manifest.extents, packs: manifest.extents.packs.map((index) => newIndexes[index] ?? ZEROS) };
  return { ...manifest, packs, extents };
}

/** Splits a manifest into groups of packs, so that the descriptors of a large image never all have to be in memory. */
export function* manifestParts(manifest: Manifest): Generator<Manifest> {
  for (let at = 0; at < manifest.packs.length; at += PACKS_PER_PART)
    yield withOnlyPacks(manifest, new Set(manifest.packs.slice(at, at + PACKS_PER_PART)));
}
