import { makePackProof, maskedBytes } from '@quarry/content';
import type { PackDescriptor, PeerId, PackStore } from '@quarry/content';
import { isCodedError } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { Network } from '../ports/network.ts';
import { protocols } from '../protocol/protocols.ts';
import { decodePieceAnswer, encodeGetPiece, verified } from '../protocol/piece-messages.ts';
import type { Sample } from '../scheduler/leave-watch.ts';

/** Whether the error can come from a damaged disk of an honest node that sends its bytes as they are stored. */
export function isDamage(error: unknown): boolean {
  return isCodedError(error) && error.code === 'CONTENT_DIGEST_MISMATCH';
}

/** Whether the error proves that the peer is dishonest. Other errors may come from a broken connection. */
export function isLie(error: unknown): boolean {
  if (!isCodedError(error)) return false;
  return ['SWARM_BAD_MESSAGE', 'SWARM_TOO_LARGE', 'CONTENT_DIGEST_MISMATCH', 'CONTENT_MALFORMED'].includes(error.code);
}

/** The proofs that this node sends with requests for private packs. */
export interface PackProofs {
  /** Undefined for packs that need none. */
  of(descriptor: PackDescriptor, server: PeerId): Uint8Array | undefined;
}

export function createPackProofs(self: PeerId): PackProofs {
  /** A cache, because each request needs a proof, and each proof needs a hash. */
  const made = new WeakMap<PackDescriptor, Map<PeerId, Uint8Array>>();
  return {
    of(descriptor, server) {
      const { secret } = descriptor;
      if (!secret) return undefined;
      const known = made.get(descriptor) ?? new Map<PeerId, Uint8Array>();
      made.set(descriptor, known);
      const proof = known.get(server) ?? makePackProof(secret, { asker: self, server });
      known.set(server, proof);
      return proof;
    },
  };
}

/** Maximum number of peers to remember. They stay in the list when they disconnect. */
const MAX_SUSPECTS = 1024;

/**
 * Peers whose disks may be damaged: they sent wrong data without checking it. From then on they must hash each piece
 * before they send it.
 */
export class DiskSuspects {
  readonly #peers = new Set<PeerId>();

  has(peer: PeerId): boolean {
    return this.#peers.has(peer);
  }

  add(peer: PeerId): void {
    this.#peers.delete(peer);
    this.#peers.add(peer);
    const [oldest] = this.#peers;
    if (this.#peers.size > MAX_SUSPECTS && oldest !== undefined) this.#peers.delete(oldest);
  }
}

/** Checks whether peers have what they claim, by asking for a chunk. A peer that sends wrong bytes is banned. */
export interface HolderChecks {
  isHeld(sample: Sample, waiting: { readonly signal: AbortSignal }): Promise<boolean>;
  /** Checks a peer that another one accuses of wrong bytes, unless it was checked a short while ago. */
  accused(peer: PeerId, sampleOf: (peer: PeerId) => Sample | undefined): void;
  stop(): void;
}

/** Room for what precedes the chunk in an answer, in bytes. */
const HEAD_BYTES = 64;
/** Pause between two checks of the same accused peer in milliseconds. */
const PAUSE_MS = 30_000;
/** Maximum number of accused peers that are checked at once. */
const MAX_CHECKS = 4;

export function createHolderChecks(deps: {
  readonly network: Network;
  readonly store: Pick<PackStore, 'findPack'>;
  readonly clock: Clock;
  readonly ban: (peer: PeerId, reason: string) => void;
}): HolderChecks {
  const { network, store, clock } = deps;
  const proofs = createPackProofs(network.peerId);
  const stopping = new AbortController();
  const checkedAtMs = new Map<PeerId, number>();
  let running = 0;

  const isHeld: HolderChecks['isHeld'] = async ({ node, pack, piece, mask }, { signal }) => {
    try {
      const descriptor = await store.findPack(pack, { signal });
      if (!descriptor) return false;
      const request = encodeGetPiece({ pack, piece, mask, proof: proofs.of(descriptor, node) });
      const maxBytes = HEAD_BYTES + maskedBytes(descriptor, piece, mask);
      const bytes = await network.request(node, protocols.checkedPiece, request, { signal, maxBytes });
      const answer = decodePieceAnswer(bytes);
      if (answer.kind !== 'piece') return false;
      verified(descriptor, { ...answer, piece, mask });
      return true;
    } catch (error) {
      if (isLie(error)) deps.ban(node, `${pack}/${piece}: ${String(error)}`);
      return false;
    }
  };
  return {
    isHeld,
    accused(peer, sampleOf) {
      const nowMs = clock.now();
      for (const [other, atMs] of checkedAtMs) if (nowMs - atMs >= PAUSE_MS) checkedAtMs.delete(other);
      if (running >= MAX_CHECKS || checkedAtMs.has(peer) || !network.peers().includes(peer)) return;
      const sample = sampleOf(peer);
      if (!sample) return;
      checkedAtMs.set(peer, nowMs);
      running += 1;
      void isHeld(sample, stopping).finally(() => {
        running -= 1;
      });
    },
    stop: () => stopping.abort(new Error('the swarm is closing')),
  };
}
