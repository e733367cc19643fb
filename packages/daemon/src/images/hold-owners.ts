import type { ManifestId } from '@quarry/content';

/** Maximum number of messages kept for images that were not requested yet. */
const MAX_EARLY = 1024;

export type HoldOwners = ReturnType<typeof createHoldOwners>;

/** Who has asked this node to hold what, and how fast each lets it come. Pure. */
export function createHoldOwners() {
  const owners = new Map<ManifestId, Map<string, number>>();
  const early = new Map<string, number>();
  const nameOf = (manifest: ManifestId, peer: string): string => `${manifest} ${peer}`;
  return {
    add(manifest: ManifestId, peer: string): void {
      const rates = owners.get(manifest) ?? new Map<string, number>();
      owners.set(manifest, rates);
      const name = nameOf(manifest, peer);
      rates.set(peer, early.get(name) ?? rates.get(peer) ?? Infinity);
      early.delete(name);
    },
    /** Whether the peer has asked this node to keep the image, and still wants it. */
    has: (manifest: ManifestId, peer: string): boolean => owners.get(manifest)?.has(peer) === true,
    /** Number of images that this node keeps for the peer. */
    countOf(peer: string): number {
      let count = 0;
      for (const rates of owners.values()) if (rates.has(peer)) count += 1;
      return count;
    },
    /** Returns whether another host still wants the image. */
    remove(manifest: ManifestId, peer: string): boolean {
      early.delete(nameOf(manifest, peer));
      const rates = owners.get(manifest);
      rates?.delete(peer);
      if (rates?.size === 0) owners.delete(manifest);
      return owners.has(manifest);
    },
    /** Also before the peer has asked for it: then it is remembered until it does. */
    pace(manifest: ManifestId, peer: string, bytesPerSecond: number): void {
      const rates = owners.get(manifest);
      if (rates?.has(peer)) {
        rates.set(peer, bytesPerSecond);
        return;
      }
      const name = nameOf(manifest, peer);
      early.delete(name);
      early.set(name, bytesPerSecond);
      if (early.size > MAX_EARLY) for (const oldest of [...early.keys()].slice(0, 1)) early.delete(oldest);
    },
    /** What the fastest of those who asked allows; without a word from one of them there is no limit: Infinity. */
    rateOf(manifest: ManifestId): number {
      const rates = [...(owners.get(manifest)?.values() ?? [])];
      return rates.length === 0 ? Infinity : Math.max(...rates);
    },
    forget: (manifest: ManifestId): void => void owners.delete(manifest),
  };
}
