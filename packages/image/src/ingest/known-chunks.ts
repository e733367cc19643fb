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
 * because a host must be able to serve the image that it publishes. A chunk that this host does not have qualifies only
 * if its pack is in `remotePacks` or `basePacks`. A manifest gives its reader the secrets to entire packs, so the only
 * other private image whose chunks qualify is the one that `basePacks` belongs to.
 */
export interface KnownChunks {
  /** Looks up concatenated 32-byte digests. */
  find(digests: Uint8Array): Promise<FoundChunks>;
  /** Whether the chunk qualifies. A present chunk is protected from eviction until `release`. */
  isKnown(location: ChunkLocation): boolean;
  /** Whether a known chunk is absent from a base pack, in which case the ingest must write it there. */
  isMissingFromBase(location: ChunkLocation): boolean;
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
    /** All packs of the private base image that the image can use, including the public ones. */
    readonly basePacks?: ReadonlySet<PackId> | undefined;
    readonly signal?: AbortSignal | undefined;
  },
): KnownChunks {
  const { cache } = deps;
  const { scopes, isOwn, remotePacks, basePacks, signal } = options;
  const where = (pack: PackId): boolean => {
    const kind = cache.access(pack)?.kind;
    return kind === 'open' || (kind === 'secret' && (isOwn(pack) || basePacks?.has(pack) === true));
  };
  const isRemote = (pack: PackId): boolean => remotePacks?.has(pack) === true && where(pack);
  const isBase = (pack: PackId): boolean => basePacks?.has(pack) === true && where(pack);
  const mayBeAbsent = (pack: PackId): boolean => isRemote(pack) || isBase(pack);
  const references = new Map<PackId, PackReference>();
  const presence = new Map<PackId, ChunkSet>();
  let lastDescriptors: ReadonlyMap<PackId, PackDescriptor> = new Map();
  const retain = (pack: PackId): void => {
    if (!references.has(pack)) references.set(pack, cache.reference([pack]));
  };
  const isPresent = ({ pack, chunk }: ChunkLocation): boolean => {
    let present = presence.get(pack);
    if (!present || !hasChunk(present, chunk)) {
      present = cache.present(pack); // more chunks may have arrived in the meantime
      if (present) presence.set(pack, present);
    }
    return present !== undefined && hasChunk(present, chunk);
  };
  /** Takes the reference before checking, because the pack may have been evicted since the lookup. */
  const isKnown = (location: ChunkLocation): boolean => {
    retain(location.pack);
    return mayBeAbsent(location.pack) || isPresent(location);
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
        (remotePacks ?? basePacks) && found.includes(undefined)
          ? await cache.findChunks(digests, { scopes, where: mayBeAbsent, allowAbsent: true, signal })
          : [];
      const locations = found.map((local, i) => [local, remote[i]].find((location) => location && isKnown(location)));
      const descriptors = await load(new Set(locations.flatMap((location) => (location ? [location.pack] : []))));
      return { locations, descriptors };
    },
    isKnown,
    isMissingFromBase: (location) => isBase(location.pack) && !isRemote(location.pack) && !isPresent(location),
    retain,
    release() {
      for (const reference of references.values()) reference.release();
      references.clear();
    },
  };
}
