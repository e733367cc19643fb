/**
 * The way of a request through the bulk thread. The main thread sends the request with an empty buffer. The bulk thread
 * receives the answer into it, hashes the piece, and returns the buffer. More calls report progress, ask for a download
 * limit or a descriptor, and get another buffer if memory is short or the answer has another size.
 */
import type { PackDescriptor, PackId, PeerId } from '@quarry/content';
import { unlessAborted } from '@quarry/runtime';
import type { ExchangeClient } from '../network/exchange-client.ts';
import type { AnswerBuffers, RequestOptions } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { NoBulkPath } from './bulk-paths.ts';
import { createPieceCheck } from './check-piece.ts';
import { withoutSurplus } from './thread-link.ts';
import type { ThreadLink } from './thread-link.ts';

/** The options of a request, as far as they can be copied. */
interface RelayedOptions {
  readonly maxBytes: number;
  readonly idleTimeoutMs: number | undefined;
  readonly hasBuffers: boolean;
  /** From `AnswerBuffers.takeAhead`. */
  readonly ahead: Uint8Array | undefined;
  readonly isPaced: boolean;
  readonly hasProgress: boolean;
  readonly hasPieces: boolean;
}

type Reply = readonly [answer: Uint8Array, isVerified: boolean];

interface InBulkThread {
  /** Resolves to undefined if there is no bulk connection. */
  request(
    id: number,
    peer: PeerId,
    protocol: string,
    bytes: Uint8Array,
    how: RelayedOptions,
  ): Promise<Reply | undefined>;
  cancel(id: number): void;
}

interface InMainThread {
  takeBuffer(id: number, bytes: number): Promise<Uint8Array>;
  giveBuffer(id: number, buffer: Uint8Array): void;
  paceReading(id: number, leftBytes: number): number | Promise<number>;
  progress(id: number, receivedBytes: number): void;
  descriptorOf(id: number, pack: PackId): PackDescriptor | undefined;
}

interface OpenRequest {
  readonly options: RequestOptions;
  /** The buffer that the bulk thread has. */
  lent: Uint8Array | undefined;
  /** Ends the waits for memory and for the download limit. Most requests need none. */
  waits: AbortController | undefined;
}

/** Like `Network.request`. Resolves to undefined, and has sent nothing, if there is no bulk connection. */
export type RelayRequest = (
  peer: PeerId,
  protocol: string,
  bytes: Uint8Array,
  options: RequestOptions,
) => Promise<Uint8Array | undefined>;

/** The half in the main thread. */
export function relayRequests(link: ThreadLink): RelayRequest {
  const thread = link.remote<InBulkThread>();
  const open = new Map<number, OpenRequest>();
  let lastId = 0;

  const waitingOf = (id: number) => {
    const request = open.get(id);
    if (!request?.options.buffers) throw ENDED;
    request.waits ??= new AbortController();
    return { request, buffers: request.options.buffers, signal: request.waits.signal };
  };
  link.offer<InMainThread>({
    async takeBuffer(id, bytes) {
      const { request, buffers, signal } = waitingOf(id);
      request.lent = await buffers.take(bytes, { signal });
      if (!signal.aborted) return link.move(request.lent);
      giveBack(request);
      throw signal.reason;
    },
    giveBuffer: (id, buffer) => giveBack(open.get(id), buffer),
    paceReading(id, leftBytes) {
      const { buffers, signal } = waitingOf(id);
      return buffers.pace?.(leftBytes, { signal }) ?? leftBytes;
    },
    progress(id, receivedBytes) {
      const options = open.get(id)?.options;
      if (!options?.signal?.aborted) options?.onProgress?.(receivedBytes);
    },
    descriptorOf: (id, pack) => open.get(id)?.options.pieces?.descriptorOf(pack),
  });

  return async (peer, protocol, bytes, options) => {
    const { signal, buffers, onProgress, pieces } = options;
    signal?.throwIfAborted();
    const id = (lastId += 1);
    const request: OpenRequest = { options, lent: buffers?.takeAhead?.(), waits: undefined };
    const cancel = (): void => thread.tell('cancel', id);
    open.set(id, request);
    signal?.addEventListener('abort', cancel);
    try {
      const reply = await thread.call('request', id, peer, protocol, withoutSurplus(bytes), {
        maxBytes: options.maxBytes,
        idleTimeoutMs: options.idleTimeoutMs,
        hasBuffers: buffers !== undefined,
        ahead: request.lent && link.move(request.lent),
        isPaced: buffers?.pace !== undefined,
        hasProgress: onProgress !== undefined,
        hasPieces: pieces !== undefined,
      });
      const [answer, isVerified] = reply ?? [];
      if (answer && request.lent) {
        buffers?.moved(request.lent, answer);
        request.lent = answer;
      }
      signal?.throwIfAborted();
      if (answer) request.lent = undefined;
      if (isVerified) pieces?.onVerified();
      return answer;
    } catch (error) {
      throw signal?.aborted ? signal.reason : error;
    } finally {
      open.delete(id);
      signal?.removeEventListener('abort', cancel);
      request.waits?.abort(ENDED);
      giveBack(request);
    }
  };
}

const ENDED = new SwarmError('SWARM_CLOSED', 'the request has ended');

/** Without `returned` the memory is lost, but it does not count against the limit any more. */
function giveBack(request: OpenRequest | undefined, returned?: Uint8Array): void {
  if (!request?.lent) return;
  const { lent, options } = request;
  request.lent = undefined;
  if (returned) options.buffers?.moved(lent, returned);
  options.buffers?.give(returned ?? lent);
}

/** The half in the bulk thread. */
export function sendRelayedRequests(link: ThreadLink, client: ExchangeClient): void {
  const main = link.remote<InMainThread>();
  const running = new Map<number, AbortController>();
  const checkPiece = createPieceCheck();

  link.offer<InBulkThread>({
    async request(id, peer, protocol, bytes, how) {
      const cancelling = new AbortController();
      const { signal } = cancelling;
      const buffers = how.hasBuffers ? borrowBuffers(link, id, how) : undefined;
      const onProgress = how.hasProgress ? (received: number) => main.tell('progress', id, received) : undefined;
      running.set(id, cancelling);
      try {
        const { maxBytes, idleTimeoutMs } = how;
        const answer = await client.request(peer, protocol, bytes, {
          signal,
          maxBytes,
          idleTimeoutMs,
          buffers,
          onProgress,
        });
        const findDescriptor = (pack: PackId) => main.call('descriptorOf', id, pack);
        const isVerified = how.hasPieces && (await checkPiece({ protocol, request: bytes, answer }, findDescriptor));
        return [link.move(answer), isVerified];
      } catch (error) {
        buffers?.giveAhead();
        if (error instanceof NoBulkPath) return undefined;
        throw error;
      } finally {
        running.delete(id);
      }
    },
    cancel: (id) => running.get(id)?.abort(ENDED),
  });
}

/** The buffers of the main thread for one request. `giveAhead` returns the one that came with it, if it is unused. */
function borrowBuffers(link: ThreadLink, id: number, how: RelayedOptions): AnswerBuffers & { giveAhead(): void } {
  const main = link.remote<InMainThread>();
  let { ahead } = how;
  const give = (buffer: Uint8Array): void => main.tell('giveBuffer', id, link.move(buffer));
  const giveAhead = (): void => {
    if (ahead) give(ahead);
    ahead = undefined;
  };
  return {
    async take(bytes, waiting) {
      const buffer = ahead && isFitting(bytes, ahead.length) ? ahead.subarray(0, bytes) : undefined;
      if (buffer) ahead = undefined;
      giveAhead();
      return buffer ?? (await unlessAborted(main.call('takeBuffer', id, bytes), waiting));
    },
    give,
    giveAhead,
    moved() {},
    pace: how.isPaced ? (left, waiting) => unlessAborted(main.call('paceReading', id, left), waiting) : undefined,
  };
}

/** See `AnswerBuffers.takeAhead`. */
function isFitting(bytes: number, roomBytes: number): boolean {
  return bytes <= roomBytes && (bytes >= roomBytes * FULL_PART || bytes <= SHORT_ANSWER_BYTES);
}

const FULL_PART = 0.9;
const SHORT_ANSWER_BYTES = 64;
