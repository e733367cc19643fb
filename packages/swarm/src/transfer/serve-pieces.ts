import { timingSafeEqual } from 'node:crypto';
import type { Clock } from '@quarry/runtime';
import { checkPackProof } from '@quarry/content';
import type { PackAccess, PackId, PackStore, PeerId } from '@quarry/content';
import type { Answer, Network, Request } from '../ports/network.ts';
import { decodeGetPiece, encodePieceHead, GET_PIECE_BYTES, encodePieceRefusal } from '../protocol/piece-messages.ts';
import { protocols } from '../protocol/protocols.ts';
import { fullMask } from '../scheduler/piece-masks.ts';
import type { LinkPace } from '../scheduler/link-pace.ts';
import type { SenderSlots } from '../scheduler/sender-slots.ts';
import { readForSending } from './read-for-sending.ts';
import type { DescriptorCache, OutgoingPiece, ReadDeps } from './read-for-sending.ts';
import type { TrafficCounts } from './accounts.ts';
import type { TransferObserver } from './transfer-events.ts';
import type { UploadPacer } from './pacing.ts';

export interface ServeDeps extends ReadDeps {
  readonly network: Network;
  readonly descriptors: DescriptorCache;
  readonly pacer: UploadPacer;
  readonly traffic: TrafficCounts;
  readonly gate: PackGate;
  readonly clock: Clock;
  readonly observe?: TransferObserver | undefined;
}

/** Answers both requests for pieces. `mustCheck`: the peer wants the piece to be hashed first. */
export function handlePieces(
  network: Network,
  serve: (request: Request, mustCheck: boolean) => Promise<Answer>,
): (() => void)[] {
  const options = { maxRequestBytes: GET_PIECE_BYTES };
  return [
    network.handle(protocols.uncheckedPiece, options, (request) => serve(request, false)),
    network.handle(protocols.checkedPiece, options, (request) => serve(request, true)),
  ];
}

/** Creates an answer with a piece. Counts its bytes, and returns the buffer when it was sent. */
export function pieceAnswer(
  deps: ServeDeps,
  head: Uint8Array,
  body: OutgoingPiece,
  { peer, signal }: Request,
  onEnd: (isWhole: boolean) => void,
): Answer {
  return deps.pacer.answer(head, body.bytes, {
    signal,
    onSent: (bytes) => deps.traffic.sent(peer, body.encoding, bytes),
    onEnd(isWhole) {
      // If the connection does not report when the bytes were sent, the buffer cannot be reused.
      body.drop();
      if (isWhole) deps.traffic.sentPiece(body.plainBytes);
      deps.observe?.({ kind: 'sent' });
      onEnd(isWhole);
    },
    release: (returned) => body.release(returned),
  });
}

/**
 * Serves requests for pieces, also while this node still fetches the pack. A few run at once, a few wait, and others
 * get "busy".
 */
export function servePieces(deps: ServeDeps & { readonly pace: LinkPace }, slots: SenderSlots): () => void {
  const admitted = new Map<number, () => void>();
  let lastRequest = 0;

  /** Resolves to undefined if the request is served now, else to the length of the queue. */
  const enter = (id: number, { peer, signal }: Request): Promise<number | undefined> => {
    const verdict = slots.arrive(id, peer);
    if (verdict.kind === 'serve') return Promise.resolve(undefined);
    if (verdict.kind === 'busy') return Promise.resolve(verdict.queueLength);
    return new Promise((resolve, reject) => {
      const onAbort = (): void => {
        admitted.delete(id);
        leave(id);
        reject(signal.reason);
      };
      signal.addEventListener('abort', onAbort, { once: true });
      admitted.set(id, () => {
        signal.removeEventListener('abort', onAbort);
        resolve(undefined);
      });
    });
  };
  const leave = (id: number): void => {
    const next = slots.leave(id);
    if (next === undefined) return;
    const admit = admitted.get(next);
    admitted.delete(next);
    admit?.();
  };
  const serve = async (request: Request, mustCheck: boolean): Promise<Answer> => {
    const { pack, piece, mask, proof } = decodeGetPiece(request.bytes);
    const absent = encodePieceRefusal({ kind: 'absent' });
    if (!deps.gate.admits(pack, request.peer, proof)) return absent;
    const descriptor = await deps.descriptors.find(pack, request);
    if (!descriptor || piece >= descriptor.pieceCount || (mask & ~fullMask(descriptor, piece)) !== 0) return absent;
    const id = (lastRequest += 1);
    const queueLength = await enter(id, request);
    if (queueLength !== undefined) return encodePieceRefusal({ kind: 'busy', queueLength });
    try {
      const body = await readForSending(deps, { descriptor, piece, mask, mustCheck }, request);
      if (body) {
        const wireBytes = body.bytes.length;
        return pieceAnswer(deps, encodePieceHead(body.encoding), body, request, (isWhole) => {
          if (isWhole) deps.pace.sent(wireBytes, deps.clock.now());
          leave(id);
        });
      }
    } catch (error) {
      leave(id);
      throw error;
    }
    leave(id);
    return absent;
  };
  const stops = handlePieces(deps.network, serve);
  return () => {
    for (const stop of stops) stop();
  };
}

/**
 * Decides which packs a peer may have from this node. A peer that may not have one gets exactly the same answer, with
 * the same effort, as if the pack were unknown.
 */
export interface PackGate {
  /** `remembered`: the access rule of a pack that the store has deleted. */
  admits(pack: PackId, peer: PeerId, proof: Uint8Array | undefined, remembered?: PackAccess): boolean;
  /** The connection is gone. */
  forget(peer: PeerId): void;
}

/** Maximum number of valid proofs to cache, at 64 bytes each. A node sends the same proofs with every ask. */
const MAX_REMEMBERED = 65_536;
/** A proof for an unknown pack is checked against this secret, so that the check takes the usual time. */
const NO_SECRET = new Uint8Array(32);

export function createPackGate(deps: { readonly store: Pick<PackStore, 'access'>; readonly self: PeerId }): PackGate {
  const { store, self } = deps;
  const shown = new Map<PeerId, Map<PackId, Uint8Array>>();
  let remembered = 0;

  const forget = (peer: PeerId): void => {
    remembered -= shown.get(peer)?.size ?? 0;
    shown.delete(peer);
  };
  const remember = (peer: PeerId, pack: PackId, proof: Uint8Array): void => {
    if (remembered >= MAX_REMEMBERED) {
      shown.clear();
      remembered = 0;
    }
    const proofs = shown.get(peer) ?? new Map<PackId, Uint8Array>();
    if (!proofs.has(pack)) remembered += 1;
    shown.set(peer, proofs.set(pack, new Uint8Array(proof)));
  };
  return {
    admits(pack, peer, proof, former) {
      const access = store.access(pack) ?? former;
      if (access?.kind === 'open') return true;
      if (!proof) return false;
      const before = shown.get(peer)?.get(pack);
      if (access?.kind === 'secret' && before?.length === proof.length && timingSafeEqual(before, proof)) return true;
      const secret = access?.kind === 'secret' ? access.secret : undefined;
      const isGood = checkPackProof(proof, secret ?? NO_SECRET, { asker: peer, server: self });
      if (!isGood || !secret) return false;
      remember(peer, pack, proof);
      return true;
    },
    forget,
  };
}
