import { decodeManifest, decodePackDescriptor, isRawImage, limits } from '@quarry/content';
import { makeImageProof, makePackProof } from '@quarry/content';
import type { ImageRecord, Manifest, PackDescriptor, PackId, PeerId, Swarm } from '@quarry/content';
import { createSingleFlight, shuffled } from '@quarry/runtime';
import { createWaves, HEAD_START_MS } from './peer-requests.ts';
import type { BlobRequest } from './blob-messages.ts';
import type { ImagesContext } from './context.ts';
import { descriptorName } from './recent.ts';
import type { Search } from './recent.ts';
import { cachedName, isPublic, manifestName } from './records.ts';

const TIMEOUT_MS = 8000;
/** Extra timeout for a seeder, whose link may be saturated. */
const SEEDER_MS = 60_000;
/**
 * Maximum time that a host delays its response, either to a hedged request or to a request for a blob that the host is
 * still fetching.
 */
export const MAX_DELAY_MS = 5000;
const PARENT_MS_PER_PACK = 100;
/**
 * Delays between tracker queries for a pack's holders. A host can refer to a pack before the tracker learns that the
 * host has it.
 */
const HOLDINGS_PAUSES_MS = [0, 100, 300, 600];

export interface Blob<T> {
  readonly name: 'manifest' | 'descriptor';
  /** The blob's key in the `Recent` cache. */
  readonly cached: string;
  readonly maxBytes: number;
  /** Extra time allowed for a large blob. */
  readonly extraMs: number;
  request(peer: PeerId): BlobRequest;
  /** Decodes and verifies the blob. Throws if the data is invalid. */
  open(bytes: Uint8Array): T;
  /** Yields fallback peers to try if none of the peers from the search provides the blob. */
  others?(signal: AbortSignal): AsyncIterable<readonly (PeerId | undefined)[]>;
}

/**
 * Fetches a manifest or descriptor. Tries this host's parent in the distribution tree, then one node (for descriptors
 * of a private image), then the seeders, and then the other hosts that have the image.
 */
async function findBlob<T>(context: ImagesContext, blob: Blob<T>, search: Search | undefined, outer: AbortSignal) {
  const { recent, tracker, clock, connectedFirst } = context;
  if (search) recent.searches.set(search.topic, search);
  const known = recent.get(blob.cached);
  if (known) return blob.open(known);
  let value: T | undefined;
  const timeoutMs = TIMEOUT_MS + 10 * blob.extraMs;
  const hasSeeder = search?.hosts?.seeders.some((peer) => tracker.isSeeder(peer));
  await context.limited(timeoutMs + (hasSeeder ? SEEDER_MS : 0), { signal: outer }, async (signal) => {
    const waves = createWaves(clock, () => value !== undefined, { signal });
    const silent = new Set<PeerId>();
    const sendQuery = async (peer: PeerId, isHedge: boolean): Promise<void> => {
      const call = { ...blob, request: { ...blob.request(peer), isHedge }, signal };
      const earlier = [...silent];
      silent.add(peer);
      await context.requestFromPeer(peer, call, (bytes) => {
        value = blob.open(bytes);
        recent.put(blob.cached, bytes);
        for (const other of earlier) if (silent.has(other)) search?.slow.add(other);
        search?.slow.delete(peer);
      });
      silent.delete(peer);
    };
    const { seeders = [], holders: nodes = [], hasMore } = search?.hosts ?? {};
    const untilMs = search ? (search.parentUntilMs ??= clock.now() + MAX_DELAY_MS + blob.extraMs) : 0;
    const parent =
      clock.now() < untilMs + PARENT_MS_PER_PACK * (search?.packs.size ?? 0) ? search?.hosts?.parent : undefined;
    const holders = [...(search?.found.values() ?? []), ...connectedFirst([...seeders, ...nodes])];
    const isSeeder = (peer: PeerId): boolean => tracker.isSeeder(peer);
    const headStartMs = (peer: PeerId): number => {
      // Give the seeder more time: it is busy during a storm, but the alternative hosts would be no faster.
      if (isSeeder(peer) && search && (parent || holders.every(isSeeder))) return MAX_DELAY_MS;
      return search?.slow.has(peer) ? 0 : HEAD_START_MS + Math.min(blob.extraMs, MAX_DELAY_MS);
    };
    // Try a node before the seeders. Hosts that download different snapshots have no common parent, so they would all
    // fetch the base image's descriptors over the Glance store's link.
    const isPrivate = search?.found.keys().some((record) => !isPublic(record)) === true;
    const node = isPrivate && blob.name === 'descriptor' ? holders.find((peer) => !isSeeder(peer)) : undefined;
    await waves.sendQuery([parent, node, ...holders.filter(isSeeder), ...holders], sendQuery, headStartMs);
    if (search && hasMore && value === undefined) {
      const many = await context.channel.lookUp({ topic: search.topic, wants: 'many' }, { signal });
      await waves.sendQuery(connectedFirst(many.holders), sendQuery, headStartMs);
    }
    for await (const peers of (value === undefined && blob.others?.(signal)) || []) {
      await waves.sendQuery(peers, sendQuery, headStartMs);
      if (value !== undefined) return;
    }
    await waves.linger(timeoutMs + ([...silent].some(isSeeder) ? SEEDER_MS : 0));
  });
  return value;
}

/** Describes how `requester` fetches the manifest of a record. `topic` must be one of the record's topics. */
export function manifestBlob(record: ImageRecord, topic: string, requester: PeerId): Blob<Manifest> {
  const { secret } = record;
  // Bound the manifest size: each chunk covers at least 16 KiB of the image and takes less than 128 bytes in the
  // manifest.
  const imageBytes = isRawImage(record.ref) ? Infinity : record.imageBytes;
  return {
    name: 'manifest',
    cached: cachedName(record),
    maxBytes: Math.min(limits.maxManifestBytes, imageBytes / 128) + 65_536,
    // The manifest of a fragmented image is 0.01% of the image size, and is assumed to transfer at 10 MB/s.
    extraMs: Math.min(limits.maxManifestBytes, record.imageBytes / 10_000) / 10_000,
    request: (peer) => ({
      topic,
      id: manifestName(record),
      proof: secret && makeImageProof(secret, requester, peer),
    }),
    open(bytes) {
      const manifest = decodeManifest(bytes, record.manifest);
      if (manifest.dedupScope === record.dedupScope) return manifest;
      throw new Error("the manifest's dedup scope does not match the image record");
    },
  };
}

/** Describes how `requester` fetches the descriptor of a pack. */
export function descriptorBlob(pack: PackId, secret: Uint8Array | undefined, requester: PeerId): Blob<PackDescriptor> {
  return {
    name: 'descriptor',
    cached: descriptorName(pack, secret),
    maxBytes: limits.maxDescriptorBytes,
    extraMs: 0,
    request: (server) => ({ id: pack, proof: secret && makePackProof(secret, { requester, server }) }),
    open: (bytes) => decodePackDescriptor(bytes, pack),
  };
}

export function createBlobFinder(
  context: ImagesContext,
  closing: AbortSignal,
): Pick<Swarm, 'findManifest' | 'findDescriptor'> {
  const { network, recent, clock, connectedFirst, seeders } = context;
  const manifests = createSingleFlight<Manifest | undefined>();
  const descriptors = createSingleFlight<PackDescriptor | undefined>();

  const findManifest = async (id: Manifest['id'], signal: AbortSignal): Promise<Manifest | undefined> => {
    closing.throwIfAborted();
    const named = recent.searches
      .values()
      .flatMap((search) => [...search.found.keys()].map((record) => ({ search, record })))
      .filter(({ record }) => record.manifest === id);
    const live = named
      .reverse()
      .filter(({ record }) => context.isTrusted(record) && !context.tombstones.covers(record));
    for (const { search, record } of live.slice(0, 2)) {
      const manifest = await findBlob(context, manifestBlob(record, search.topic, network.peerId), search, signal);
      for (const pack of manifest?.packs ?? []) search.packs.set(pack, manifest?.secrets.get(pack));
      if (manifest) return manifest;
    }
    return undefined;
  };

  async function* holdersOf(pack: PackId, isLoose: boolean, signal: AbortSignal) {
    if (isLoose) yield [(await context.channel.lookUp({ topic: pack, wants: 'parent' }, { signal })).parent];
    for (const pauseMs of HOLDINGS_PAUSES_MS) {
      await clock.sleep(pauseMs, { signal });
      const requested = context.fetcher.holdings([{ pack, chunkCount: limits.maxChunksPerPack }], { signal });
      // If the tracker does not respond, the next iteration retries.
      const peers = [...((await requested.catch(() => undefined))?.keys() ?? [])].filter(
        (peer) => peer !== network.peerId,
      );
      yield connectedFirst(shuffled(peers, context.random));
      // A seeder can have a pack's descriptor even if no host has any of its chunks.
      yield seeders();
      if (peers.length > 0 || context.tracker.members().size === 0) return;
    }
  }
  const findDescriptor = (pack: PackId, secret: Uint8Array | undefined, signal: AbortSignal) => {
    const search = recent.searches.values().findLast(({ packs }) => packs.has(pack));
    if (!search) recent.packs.set(pack, { secret });
    const others = (ending: AbortSignal) => holdersOf(pack, !search, ending);
    const blob = { ...descriptorBlob(pack, secret, network.peerId), others };
    return findBlob(context, blob, search, signal);
  };

  return {
    findManifest: (id, options) => manifests.run(id, (signal) => findManifest(id, signal), options),
    findDescriptor: (pack, { secret, signal } = {}) =>
      descriptors.run(descriptorName(pack, secret), (shared) => findDescriptor(pack, secret, shared), { signal }),
  };
}
