import { EventEmitter, once } from 'node:events';
import { limits } from '@quarry/content';
import type { ImageKey, ImageRecord, PackId, PeerId } from '@quarry/content';
import { createExpiringMap } from '@quarry/runtime';
import type { Abortable, Clock, ExpiringMap } from '@quarry/runtime';
import type { LookupAnswer } from '@quarry/tracker';
import { hexOf } from './records.ts';

const KEEP_MS = 60_000;

/** The state of a search for an image. */
export interface Search {
  readonly topic: string;
  /** Undefined if the topic is derived from an image reference instead of an image key. */
  readonly key: ImageKey | undefined;
  /** The image's secret. Undefined for a public image, or until a seeder has sent it. */
  secret?: Uint8Array | undefined;
  hosts?: LookupAnswer;
  running?: Promise<unknown>;
  /**
   * Deadline for fetching blobs from the parent in the distribution tree. One deadline covers the entire image, because
   * a parent could otherwise add a delay to every blob.
   */
  parentUntilMs?: number | undefined;
  /** The records found so far, each mapped to the peer that sent it. */
  found: ReadonlyMap<ImageRecord, PeerId>;
  /** The packs of the manifests found so far, each mapped to its secret. */
  readonly packs: Map<PackId, Uint8Array | undefined>;
  /**
   * Peers that responded too slowly. The search queries the next peer without waiting for them, until they are the
   * first to respond again.
   */
  readonly slow: Set<PeerId>;
}

/**
 * Caches the searches and verified blobs of the last minute, from which this host serves its children in the
 * distribution tree.
 */
export interface Recent {
  readonly searches: ExpiringMap<string, Search>;
  /** Packs that were requested without a manifest. */
  readonly packs: ExpiringMap<PackId, { readonly secret: Uint8Array | undefined }>;
  get(name: string): Uint8Array | undefined;
  put(name: string, blob: Uint8Array): void;
  /** Resolves the next time that `put` is called with this name. */
  next(name: string, options: Abortable): Promise<Uint8Array>;
}

/**
 * Returns a descriptor's cache key. It includes the secret, so a private descriptor can only be looked up with that
 * secret.
 */
export const descriptorName = (pack: PackId, secret: Uint8Array | undefined): string =>
  `pack ${pack} ${secret ? hexOf(secret) : ''}`;

export function createRecent(clock: Clock, closing: AbortSignal): Recent {
  const map = <K, V>(maxWeight: number): ExpiringMap<K, V> => {
    const entries = createExpiringMap<K, V>(clock, { keepMs: KEEP_MS, maxWeight });
    closing.addEventListener('abort', entries.clear);
    return entries;
  };
  const blobs = map<string, Uint8Array>(1.5 * limits.maxManifestBytes);
  const arrivals = new EventEmitter().setMaxListeners(0);
  return {
    searches: map(1024),
    packs: map(8192),
    get: blobs.get,
    put: (name, blob) => void arrivals.emit(name, blobs.set(name, blob, blob.length + 1024)),
    next: async (name, { signal }) => (await once(arrivals, name, { signal }))[0],
  };
}
