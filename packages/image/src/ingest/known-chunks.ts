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

/** The result of one lookup. */
export interface FoundChunks {
  /** The location of each digest. Undefined if the cache does not have the chunk. */
  readonly locations: readonly (ChunkLocation | undefined)[];
  /** Descriptors of the packs in `locations`. */
  readonly descriptors: ReadonlyMap<PackId, PackDescriptor>;
}

/**
 * The chunks that this host has already, for an ingest. They stay present until `release`, because an ingest must be
 * able to serve the image that it publishes. Chunks of other hosts count only in `remotePacks`. The chunks of other
 * private images never count, because a manifest gives its reader the secrets of whole packs.
 */
export interface KnownChunks {
  /** `digests` are 32 bytes each, concatenated. */
  find(digests: Uint8Array): Promise<FoundChunks>;
  /** Whether the chunk is present or in a remote pack. A present chunk stays until `release`. */
  isKnown(location: ChunkLocation): boolean;
  /** Protects a new pack of this ingest from eviction. */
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
  /** Takes the reference before it checks, because the pack may have been evicted since the lookup. */
  const isKnown = ({ pack, chunk }: ChunkLocation): boolean => {
    retain(pack);
    if (isRemote(pack)) return true;
    let present = presence.get(pack);
    if (!present || !hasChunk(present, chunk)) {
      present = cache.present(pack); // maybe more has arrived since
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
