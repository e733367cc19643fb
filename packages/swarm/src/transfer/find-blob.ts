import { shuffled, createSingleFlight } from '@quarry/runtime';
import { decodeManifest, decodePackDescriptor, idBytes, limits, makePackProof } from '@quarry/content';
import type { Manifest, ManifestId, PackDescriptor, PackId, PackStore, PeerId, Swarm } from '@quarry/content';
import { decodeBlobAnswer, encodeGetBlob } from '../protocol/record-messages.ts';
import type { BlobAnswer } from '../protocol/record-messages.ts';
import { askPeer, firstOf, isReachable, peersOf } from '../membership/lookup.ts';
import type { LookupDeps, LookupWaiting } from '../membership/lookup.ts';
import type { KeptTicket } from '../images/tickets.ts';
import { protocols } from '../protocol/protocols.ts';
import { SwarmError } from '../swarm-error.ts';
import { within } from '../network/deadlines.ts';

/** Number of nodes asked at once if no holder is known. */
const BREADTH = 4;
/** Number of attempts with the peers that a seeder named. Then the seeder itself must answer. */
const ROUNDS = 6;
const FIRST_PAUSE_MS = 20;
/** Idle timeout in milliseconds for a peer that a seeder named. The seeder may name a broken host. */
const NAMED_SILENCE_MS = 1000;
/** Milliseconds without an answer after which the next peer is asked as well. */
const NEXT_PEER_MS = 1000;

export interface BlobLookup<T> {
  readonly protocol: string;
  readonly id: Uint8Array;
  /**
   * Proves that this node may have a private manifest or descriptor. Then even its id is sent only to its holders, and
   * to peers that a holder names, because they know it already.
   */
  readonly ticket?: Uint8Array | undefined;
  /** Creates the proof for the request to a peer. */
  readonly proofFor?: ((peer: PeerId) => Uint8Array | undefined) | undefined;
  readonly maxBytes: number;
  /** Throws if the bytes do not match the id. */
  readonly decode: (bytes: Uint8Array) => T;
  /** Peers that should have it, best first. */
  readonly holders: readonly PeerId[];
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

type Found<T> = { readonly value: T } | Exclude<BlobAnswer, { readonly kind: 'blob' }> | undefined;

interface AskOptions {
  readonly insists?: boolean;
  readonly idleTimeoutMs?: number;
}

/** Gets a manifest or a descriptor. Asks known holders first, then a seeder, then other peers. */
export async function findBlob<T>(deps: LookupDeps, lookup: BlobLookup<T>): Promise<T | undefined> {
  const tried = new Set<PeerId>();
  const ask = async (peer: PeerId, { insists = false, idleTimeoutMs }: AskOptions = {}): Promise<Found<T>> => {
    tried.add(peer);
    const bytes = encodeGetBlob({ id: lookup.id, insists, ticket: lookup.ticket, proof: lookup.proofFor?.(peer) });
    const request = { ...lookup, bytes, maxBytes: lookup.maxBytes + 16, idleTimeoutMs };
    return askPeer(deps, peer, request, (answerBytes): Found<T> => {
      const answer = decodeBlobAnswer(answerBytes, lookup.maxBytes);
      return answer.kind === 'blob' ? { value: lookup.decode(answer.body) } : answer;
    });
  };
  const askNaming = async (peer: PeerId): Promise<Found<T>> => {
    const found = await ask(peer);
    if (!found || !('kind' in found) || found.kind !== 'elsewhere') return found;
    return (await askNamed(deps, found.peers, ask, lookup)) ?? (await ask(peer, { insists: true }));
  };
  const askHolder = async (peer: PeerId): Promise<Found<T>> => {
    if (!(await isReachable(deps, peer, lookup))) return undefined;
    return lookup.ticket ? askNaming(peer) : ask(peer);
  };
  const held = await askInTurn(deps, lookup.holders.slice(0, BREADTH), askHolder);
  if (held || lookup.ticket) return held?.value;
  const seeded = await askInTurn(deps, shuffled(peersOf(deps, 'seeder'), deps.random), askNaming);
  if (seeded) return seeded.value;
  const others = shuffled(peersOf(deps, 'node'), deps.random).filter((peer) => !tried.has(peer));
  for (let from = 0; from < others.length; from += BREADTH) {
    const answers = await Promise.all(others.slice(from, from + BREADTH).map((peer) => ask(peer)));
    for (const found of answers) if (found && 'value' in found) return found.value;
  }
  return undefined;
}

/** Asks one peer after another, and does not wait for a silent one: the first peer that has the value wins. */
async function askInTurn<T>(
  deps: LookupDeps,
  [peer, ...others]: readonly PeerId[],
  ask: (peer: PeerId) => Promise<Found<T>>,
): Promise<{ readonly value: T } | undefined> {
  if (peer === undefined) return undefined;
  const asked = ask(peer).then((found) => (found && 'value' in found ? found : undefined));
  const early = await within(deps.clock, NEXT_PEER_MS, asked);
  if (early) return early;
  return firstOf([asked, askInTurn(deps, others, ask)]);
}

/** Retries with growing pauses, because these peers may still be fetching the value. Silent peers are dropped. */
async function askNamed<T>(
  deps: LookupDeps,
  named: readonly PeerId[],
  ask: (peer: PeerId, options: AskOptions) => Promise<Found<T>>,
  lookup: BlobLookup<T>,
): Promise<{ readonly value: T } | undefined> {
  const peers = new Set(named.filter((peer) => peer !== deps.network.peerId));
  for (let round = 0; round < ROUNDS && peers.size > 0; round += 1) {
    for (const peer of shuffled([...peers], deps.random)) {
      const isThere = await isReachable(deps, peer, { ...lookup, timeoutMs: NAMED_SILENCE_MS });
      const found = isThere ? await ask(peer, { idleTimeoutMs: NAMED_SILENCE_MS }) : undefined;
      if (!found) peers.delete(peer);
      else if ('value' in found) return found;
    }
    await deps.clock.sleep(FIRST_PAUSE_MS * 2 ** round * (0.5 + deps.random.next()), lookup);
  }
  return undefined;
}

export interface BlobFinderDeps {
  readonly lookups: LookupDeps;
  readonly store: PackStore;
  /** The peers that have announced a part of the pack. */
  readonly holders: (pack: PackId) => readonly PeerId[];
  /** Returns a signal that aborts with the caller's, or when the swarm closes. */
  readonly waiting: (signal: AbortSignal | undefined) => LookupWaiting;
}

export interface BlobFinder {
  /** Resolves to undefined if no peer sends the manifest. A private manifest needs a ticket. */
  manifest(
    id: ManifestId,
    ticket: KeptTicket | undefined,
    signal: AbortSignal | undefined,
  ): Promise<Manifest | undefined>;
  descriptor: Swarm['findDescriptor'];
  /** Reads a descriptor from the store, or fetches and stores it. Rejects with SWARM_NO_SOURCE after `giveUpMs`. */
  getDescriptor(pack: PackId, signal: AbortSignal | undefined): Promise<PackDescriptor>;
}

/** Average time until all peers are asked for a descriptor again. */
const RETRY_MS = 1000;

/** Finds manifests and descriptors on peers. Several calls for the same one share a request. */
export function createBlobFinder(
  { lookups, store, holders, waiting }: BlobFinderDeps,
  options: { readonly giveUpMs: number },
): BlobFinder {
  const { network, clock, random } = lookups;
  const manifestFlights = createSingleFlight<Manifest | undefined>();
  const descriptorFlights = createSingleFlight<PackDescriptor | undefined>();

  const descriptor: BlobFinder['descriptor'] = (id, { secret, signal } = {}) =>
    descriptorFlights.run(
      secret ? `${id} with its secret` : id,
      (shared) =>
        findBlob(lookups, {
          ...waiting(shared),
          protocol: protocols.descriptor,
          id: idBytes(id),
          proofFor: secret && ((server) => makePackProof(secret, { asker: network.peerId, server })),
          maxBytes: limits.maxDescriptorBytes,
          decode: (bytes) => decodePackDescriptor(bytes, id),
          holders: shuffled(
            holders(id).filter((peer) => lookups.ready().has(peer)),
            random,
          ),
        }),
      { signal },
    );

  return {
    manifest: (id, ticket, signal) =>
      manifestFlights.run(
        `${id} ${ticket?.expiresAtMs}`,
        (shared) =>
          findBlob(lookups, {
            ...waiting(shared),
            protocol: protocols.manifest,
            id: idBytes(id),
            maxBytes: limits.maxManifestBytes,
            decode: (bytes) => decodeManifest(bytes, id),
            ticket: ticket?.bytes,
            holders: ticket ? [ticket.issuer] : [],
          }),
        { signal },
      ),
    descriptor,
    async getDescriptor(pack, signal) {
      const known = await store.findPack(pack, { signal });
      if (known) return known;
      const giveUpAtMs = clock.now() + options.giveUpMs;
      for (;;) {
        const found = await descriptor(pack, { signal });
        if (found) {
          await store.addPack(found, { signal });
          return found;
        }
        if (clock.now() >= giveUpAtMs) {
          throw new SwarmError('SWARM_NO_SOURCE', `no connected host has pack ${pack}`, {
            details: { pack, giveUpMs: options.giveUpMs },
            canRetry: true,
          });
        }
        await clock.sleep(RETRY_MS * (0.5 + random.next()), { signal: waiting(signal).signal });
      }
    },
  };
}
