import type { Clock } from '@quarry/runtime';
import type { Answer, Network, Request } from '../ports/network.ts';
import { decodeGetPiece, encodePieceHead, GET_PIECE_BYTES, encodePieceRefusal } from '../protocol/piece-messages.ts';
import { protocols } from '../protocol/protocols.ts';
import { fullMask } from '../scheduler/piece-masks.ts';
import type { LinkPace } from '../scheduler/link-pace.ts';
import type { SenderSlots } from '../scheduler/sender-slots.ts';
import type { PackGate } from './pack-gate.ts';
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
    release: () => body.release(),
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
        return pieceAnswer(deps, encodePieceHead(body.encoding), body, request, (isWhole) => {
          if (isWhole) deps.pace.sent(body.bytes.length, deps.clock.now());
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
