/** Images that this node fetches and keeps because another node asks for it: for a prefetch plan, or a drain. */
import { packBytes, publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageRecord, Manifest, ManifestId, PackStore, Signer, Swarm } from '@quarry/content';
import { findImage, openImageFile, type ChunkCounts, type Trust } from '@quarry/download';
import { dataBytesOf } from '@quarry/image';
import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Clock, Logger, Random } from '@quarry/runtime';
import type { ReplicaAnswer, ReplicaRequest, ReplicaState } from '../cluster/peer-calls.ts';
import type { FetchEnd, FetchLog } from '../fetch-records/fetch-recorder.ts';

export interface Replicas {
  replicate(request: ReplicaRequest): Promise<ReplicaAnswer>;
  state(manifest: ManifestId): ReplicaState | undefined;
  /**
   * A host no longer wants an image. If no other host does, fetching it ends, and the chunks that came are kept.
   * Returns whether a fetch was under way.
   */
  release(manifest: ManifestId, from: string): boolean;
  /** Stops counting the space of a deleted image. */
  forget(manifest: ManifestId): void;
  /** Cancels all running fetches. */
  close(): Promise<void>;
}

interface ReplicasDeps {
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly swarm: Swarm;
  readonly signer: Signer;
  /**
   * A seeder keeps copies of private images for all nodes, as long as nothing must be evicted for them. Public images
   * are in the origin. A node keeps images only for peers that it trusts.
   */
  readonly isSeeder: boolean;
  readonly trustsPeer: (peer: string) => boolean;
  /** Bytes that the store can take without evicting anything. */
  readonly freeBytes: () => Promise<number>;
  readonly trust: Trust;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly stayWithinBudget: () => Promise<void>;
  readonly fetchLog?: FetchLog | undefined;
}

/** Maximum number of simultaneous downloads for other hosts. */
const CONCURRENT = 2;
/** Images waiting or under way. */
const MAX_WAITING = 64;
/** Fraction of `maxBytes` that one untrusted node may use. */
const STRANGER_SHARE = 0.25;
/** Maximum number of images for one untrusted node. Even small images take space in the catalog. */
const STRANGER_IMAGES = 1024;
/** Maximum number of images whose state is remembered. */
const MAX_REMEMBERED = 1024;

export function createReplicas(deps: ReplicasDeps, options: { readonly maxBytes: number }): Replicas {
  const { logger, store } = deps;
  const states = new Map<ManifestId, ReplicaState>();
  const running = new Map<ManifestId, Running>();
  /** Includes fetches that were released but have not ended yet. */
  const ending = new Set<Promise<void>>();
  const owners = createReplicaOwners();
  const closing = new AbortController();
  const slots = createSemaphore(CONCURRENT);

  const note = (id: ManifestId, state: ReplicaState): void => {
    states.delete(id);
    states.set(id, state);
    for (const oldest of states.keys()) {
      if (states.size <= MAX_REMEMBERED) break;
      if (!running.has(oldest)) states.delete(oldest);
    }
  };
  const run = async (record: ImageRecord, manifest: Manifest, work: Running): Promise<void> => {
    if (work.signal.aborted) return;
    const wantedBytes = states.get(manifest.id)?.wantedBytes ?? manifest.imageBytes;
    await fetchReplica(deps, { record, manifest, wantedBytes }, work, (state) => {
      // Ignores the state of an old request if the image was released and requested again.
      if (running.get(manifest.id) === work) note(manifest.id, state);
    });
  };

  return {
    async replicate(request) {
      const { record, manifest, from } = request;
      const wantedBytes = await missingBytes(store, manifest);
      const freeBytes = await deps.freeBytes();
      // No await until the space is reserved: concurrent requests must not count the same free space.
      if (closing.signal.aborted) return { kind: 'refused', reason: 'this host is stopping' };
      const known = states.get(manifest.id);
      if (known?.kind === 'fetching') {
        owners.add(manifest.id, from);
        return { kind: 'accepted' };
      }
      if (running.size >= MAX_WAITING)
        return { kind: 'refused', reason: `this host already has ${MAX_WAITING} images in its queue` };
      const knownBytes = known?.kind === 'complete' ? known.wantedBytes : 0;
      const sizes = { wantedBytes, knownBytes, freeBytes, maxBytes: options.maxBytes };
      const reason = whyRefused(deps, { states, owners }, request, sizes);
      if (reason !== undefined) return { kind: 'refused', reason };
      logger.info('another host asks to store an image here', {
        image: record.ref,
        manifest: manifest.id,
        peer: from,
        wantedBytes,
      });
      note(manifest.id, { kind: 'fetching', wantedBytes, presentBytes: 0 });
      owners.add(manifest.id, from);
      const releasing = new AbortController();
      const work: Running = {
        signal: AbortSignal.any([closing.signal, releasing.signal]),
        stop: (why) => releasing.abort(why),
      };
      running.set(manifest.id, work);
      const ended = slots
        .run(() => run(record, manifest, work), work)
        .catch(() => {}) // stopped before its turn
        .finally(() => {
          ending.delete(ended);
          if (running.get(manifest.id) === work) running.delete(manifest.id);
        });
      ending.add(ended);
      return { kind: 'accepted' };
    },
    state: (manifest) => states.get(manifest),
    release(manifest, from) {
      const isWanted = owners.remove(manifest, from);
      const work = running.get(manifest);
      if (!work || isWanted) return work !== undefined;
      logger.info('the other host no longer needs the image', { manifest, peer: from });
      running.delete(manifest);
      states.delete(manifest);
      work.stop(new Error('the other host no longer needs the image'));
      return true;
    },
    forget(manifest) {
      states.delete(manifest);
      owners.forget(manifest);
    },
    async close() {
      closing.abort(new Error('the daemon stops'));
      await Promise.all(ending);
    },
  };
}

/** Why this node does not keep the image for this peer. Undefined: it does. */
function whyRefused(
  { trustsPeer, isSeeder }: ReplicasDeps,
  { states, owners }: { readonly states: ReadonlyMap<ManifestId, ReplicaState>; readonly owners: ReplicaOwners },
  { from, record }: ReplicaRequest,
  sizes: Record<'wantedBytes' | 'knownBytes' | 'freeBytes' | 'maxBytes', number>,
): string | undefined {
  const { wantedBytes, knownBytes, freeBytes, maxBytes } = sizes;
  /** Held by images that others brought here, as far as this process knows. */
  const counted = [...states].filter(([, { kind }]) => kind !== 'failed');
  const bytesOf = (images: typeof counted): number => images.reduce((sum, [, state]) => sum + state.wantedBytes, 0);
  if (bytesOf(counted) - knownBytes + wantedBytes > maxBytes)
    return 'the space for images of other hosts is full (images.heldMaxBytes)';
  if (trustsPeer(from)) return undefined;
  if (!isSeeder) return `this host does not trust ${from} (trust.publishers). Run the command on a seeder`;
  if (record.domain === publicDomain)
    return `this seeder stores public images only for hosts in its trust.publishers, and ${from} is not one of them`;
  const ofPeer = bytesOf(counted.filter(([manifest]) => owners.has(manifest, from)));
  const isTooMuch = ofPeer - knownBytes + wantedBytes > STRANGER_SHARE * maxBytes;
  if (isTooMuch || owners.countOf(from) >= STRANGER_IMAGES)
    return `the space of this seeder for images of ${from} is full (a part of images.heldMaxBytes)`;
  let arrivingBytes = 0;
  for (const state of states.values())
    if (state.kind === 'fetching') arrivingBytes += state.wantedBytes - state.presentBytes;
  return arrivingBytes + wantedBytes > freeBytes ? 'the store of this seeder is full' : undefined;
}

/** Fetches an image for another host. Never rejects. */
async function fetchReplica(
  deps: ReplicasDeps,
  image: { readonly record: ImageRecord; readonly manifest: Manifest; readonly wantedBytes: number },
  { signal }: Running,
  onState: (state: ReplicaState) => void,
): Promise<void> {
  const { catalog, clock, fetchLog, logger } = deps;
  const { record, manifest } = image;
  let { wantedBytes } = image;
  let presentBytes = 0;
  const beganMs = clock.now();
  const progress = () => ({ localBytes: 0, missingBytes: wantedBytes - presentBytes });
  using _running = fetchLog?.fetchBegan?.({ via: 'prefetch', progress });
  const notify = (end: Pick<FetchEnd, 'isOk' | 'reason' | 'message' | 'bytesBySource'>): void =>
    fetchLog?.fetchEnded({ image: record.ref, via: 'prefetch', durationMs: clock.now() - beganMs, ...end });
  try {
    await catalog.putManifest(manifest);
    const { found, reason } = await findImage(deps, record.ref, { record, searchMs: 0, signal });
    if (!found) throw reason;
    const onCounts = (counts: ChunkCounts): void => {
      const { local, peer, seeder } = counts.bytesBySource;
      wantedBytes = counts.wantedBytes;
      presentBytes = counts.presentBytes + local + peer + seeder;
      onState({ kind: 'fetching', wantedBytes, presentBytes });
    };
    await using file = openImageFile(deps, found);
    const counts = await file.fill(undefined, { isBackground: true, onCounts, signal });
    const { local, ...fetched } = counts.bytesBySource;
    notify({ isOk: true, bytesBySource: { ...fetched, local: local + counts.presentBytes } });
    await catalog.putRecord(record);
    onState({ kind: 'complete', wantedBytes, presentBytes: wantedBytes });
    logger.info('stored an image for another host', { image: record.ref, manifest: manifest.id, wantedBytes });
  } catch (error) {
    onState({ kind: 'failed', wantedBytes, presentBytes });
    notify({ isOk: false, reason: errorCode(error), message: error instanceof Error ? error.message : undefined });
    if (!signal.aborted) logger.warn('could not store an image for another host', { image: record.ref, error });
  } finally {
    await deps.stayWithinBudget();
  }
}

/** A fetch under way, or waiting for its turn. */
interface Running {
  /** Aborts when the node stops, and when no host wants the image any more. */
  readonly signal: AbortSignal;
  readonly stop: (why: Error) => void;
}

/** Upper limit: the size of the image without zeros and without the packs that this host has. */
async function missingBytes(store: PackStore, manifest: Manifest): Promise<number> {
  let known = 0;
  for (const pack of manifest.packs) {
    const descriptor = await store.findPack(pack);
    if (descriptor && store.present(pack)) known += packBytes(descriptor);
  }
  return Math.max(0, dataBytesOf(manifest) - known);
}

type ReplicaOwners = ReturnType<typeof createReplicaOwners>;

/** The peers that asked this node to keep each image. */
function createReplicaOwners() {
  const owners = new Map<ManifestId, Set<string>>();
  return {
    add(manifest: ManifestId, peer: string): void {
      owners.set(manifest, (owners.get(manifest) ?? new Set<string>()).add(peer));
    },
    /** Whether the peer has asked this node to keep the image, and still wants it. */
    has: (manifest: ManifestId, peer: string): boolean => owners.get(manifest)?.has(peer) === true,
    /** Number of images that this node keeps for the peer. */
    countOf(peer: string): number {
      let count = 0;
      for (const peers of owners.values()) if (peers.has(peer)) count += 1;
      return count;
    },
    /** Returns whether another host still wants the image. */
    remove(manifest: ManifestId, peer: string): boolean {
      const peers = owners.get(manifest);
      peers?.delete(peer);
      if (peers?.size === 0) owners.delete(manifest);
      return owners.has(manifest);
    },
    forget: (manifest: ManifestId): void => void owners.delete(manifest),
  };
}
