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
  /** Undefined if the topic is a reference. */
  readonly key: ImageKey | undefined;
  /** Undefined for a public image, and while no seeder has sent it. */
  secret?: Uint8Array | undefined;
  hosts?: LookupAnswer;
  running?: Promise<unknown>;
  /** The parent gets limited time for the whole image, because it could delay each blob a little. */
  parentUntilMs?: number | undefined;
  /** The records that were found, and the peers that sent them. */
  found: ReadonlyMap<ImageRecord, PeerId>;
  /** The packs of the manifests that were found, with their secrets. */
  readonly packs: Map<PackId, Uint8Array | undefined>;
  /** Peers that were too slow. They get no head start until they answer first. */
  readonly slow: Set<PeerId>;
}

/** The searches and verified blobs of the last minute. This host serves its children in the tree from them. */
export interface Recent {
  readonly searches: ExpiringMap<string, Search>;
  /** Packs that were requested without a manifest. */
  readonly packs: ExpiringMap<PackId, { readonly secret: Uint8Array | undefined }>;
  get(name: string): Uint8Array | undefined;
  put(name: string, blob: Uint8Array): void;
  /** Resolves when the blob is put. */
  next(name: string, options: Abortable): Promise<Uint8Array>;
}

/** Only a holder of the secret can name a private descriptor. */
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
