import { hasChunk } from '@quarry/content';
import type {
  ChunkLocation,
  ChunkSet,
  DedupScope,
  PackDescriptor,
  PackId,
  PackReference,
  PackCache,
} from '@quarry/content';

/** The result of one cache lookup. */
export interface FoundChunks {
  /** The location of each digest's chunk, or undefined if the cache does not have it. */
  readonly locations: readonly (ChunkLocation | undefined)[];
  /** Descriptors of the packs in `locations`. */
  readonly descriptors: ReadonlyMap<PackId, PackDescriptor>;
}

/**
 * Finds the existing chunks that an ingest can deduplicate against. They are protected from eviction until `release`,
 * because a host must be able to serve the image that it publishes. Chunks on other hosts qualify only if their pack is
 * in `remotePacks`. Chunks of other private images never qualify, because a manifest gives its reader the secrets to
 * entire packs.
 */
export interface KnownChunks {
  /** Looks up concatenated 32-byte digests. */
  find(digests: Uint8Array): Promise<FoundChunks>;
  /** Whether the chunk is present or in a remote pack. A present chunk is protected from eviction until `release`. */
  isKnown(location: ChunkLocation): boolean;
  /** Protects one of this ingest's new packs from eviction. */
  retain(pack: PackId): void;
  release(): void;
}

export function createKnownChunks(
  deps: { readonly cache: PackCache },
  options: {
    readonly scopes: readonly DedupScope[];
    /** Whether a private pack belongs to this image. */
    readonly isOwn: (pack: PackId) => boolean;
    readonly remotePacks?: ReadonlySet<PackId> | undefined;
    readonly signal?: AbortSignal | undefined;
  },
): KnownChunks {
  const { cache } = deps;
  const { scopes, isOwn, remotePacks, signal } = options;
  const where = (pack: PackId): boolean => {
    const kind = cache.access(pack)?.kind;
    return kind === 'open' || (kind === 'secret' && isOwn(pack));
  };
  const isRemote = (pack: PackId): boolean => remotePacks?.has(pack) === true && where(pack);
  const references = new Map<PackId, PackReference>();
  const presence = new Map<PackId, ChunkSet>();
  let lastDescriptors: ReadonlyMap<PackId, PackDescriptor> = new Map();
  const retain = (pack: PackId): void => {
    if (!references.has(pack)) references.set(pack, cache.reference([pack]));
  };
  /** References the pack before checking for the chunk, because the pack may have been evicted since the lookup. */
  const isKnown = ({ pack, chunk }: ChunkLocation): boolean => {
    retain(pack);
    if (isRemote(pack)) return true;
    let present = presence.get(pack);
    if (!present || !hasChunk(present, chunk)) {
      present = cache.present(pack); // more chunks may have arrived in the meantime
      if (present) presence.set(pack, present);
    }
    return present !== undefined && hasChunk(present, chunk);
  };
  const load = async (packs: ReadonlySet<PackId>): Promise<ReadonlyMap<PackId, PackDescriptor>> => {
    const descriptors = new Map<PackId, PackDescriptor>();
    for (const pack of packs) {
      const descriptor = lastDescriptors.get(pack) ?? (await cache.findPack(pack, { signal }));
      if (descriptor) descriptors.set(pack, descriptor);
    }
    lastDescriptors = descriptors;
    return descriptors;
  };
  return {
    async find(digests) {
      const found = await cache.findChunks(digests, { scopes, where, signal });
      const remote =
        remotePacks && found.includes(undefined)
          ? await cache.findChunks(digests, { scopes, where: isRemote, allowAbsent: true, signal })
          : [];
      const locations = found.map((local, i) => [local, remote[i]].find((location) => location && isKnown(location)));
      const descriptors = await load(new Set(locations.flatMap((location) => (location ? [location.pack] : []))));
      return { locations, descriptors };
    },
    isKnown,
    retain,
    release() {
      for (const reference of references.values()) reference.release();
      references.clear();
    },
  };
}
