import type { Stream } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { createSemaphore, createStallWatch, createTokenBucket, errorCode, setRecent } from '@quarry/runtime';
import type { Clock, Logger, Semaphore, TokenBucket } from '@quarry/runtime';
import { answerHeader, callHeader, MAX_HEADER_BYTES } from './call-messages.ts';
import type { AnswerStatus } from './call-messages.ts';
import { createFrameDecoder, ENDED, frames, readStream, writeStream } from './frames.ts';
import type { Traffic } from './frames.ts';
import type { NetworkOptions } from './network-options.ts';
import type { CallHandler, Network } from './network.ts';
import { createRequestMemory } from './request-memory.ts';
import type { RequestMemory } from './request-memory.ts';
import { SwarmError } from './swarm-error.ts';

/** Serves incoming calls. Enforces a global limit on request memory, and per-peer rate and concurrency limits. */
export interface CallServer {
  readonly handle: Network['handle'];
  /** Serves the call that arrives on this stream. */
  readonly serve: (peer: PeerId, stream: Stream) => void;
  /** Runs a handler. Never rejects: the caller is told that the handler failed, but not why. */
  readonly answer: (name: string, request: Request) => Promise<Answer>;
}

export interface Answer {
  readonly status: AnswerStatus;
  readonly bytes: Uint8Array;
}

type Request = Parameters<CallHandler>[0];

interface ServerDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly traffic: Traffic;
}

const REFUSED: Answer = { status: 'refused', bytes: new Uint8Array(0) };
const FAILED: Answer = { ...REFUSED, status: 'failed' };
/** An incomplete request is canceled if fewer than this many bytes arrive within `idleTimeoutMs`. */
const MIN_PROGRESS_BYTES = 64 * 1024;
/** Memory charged to each call in addition to its request body. */
const CALL_OVERHEAD_BYTES = 4096;
/** For per-peer rate limiting, this many request and response bytes count as one additional call. */
const BYTES_PER_CALL = 32 * 1024;
/** How many peers' limiters to retain. Limiters outlive connections, so reconnecting does not reset them. */
const MAX_PEERS = 8192;

export function createCallServer(deps: ServerDeps, options: NetworkOptions): CallServer {
  const { clock, logger } = deps;
  const handlers = new Map<string, { readonly maxRequestBytes: number; readonly handler: CallHandler }>();
  const limits = new Map<PeerId, { readonly concurrency: Semaphore; readonly rate: TokenBucket }>();
  const memory = createRequestMemory({ maxBytes: options.maxRequestMemoryBytes });
  const accepts = (name: string, byteLength: number): boolean =>
    byteLength <= (handlers.get(name)?.maxRequestBytes ?? -1);

  const answer: CallServer['answer'] = async (name, request) => {
    const known = handlers.get(name);
    if (!known || !accepts(name, request.bytes.length)) return REFUSED;
    try {
      return { status: 'answered', bytes: await known.handler(request) };
    } catch (error) {
      if (errorCode(error) === 'SWARM_REFUSED') return REFUSED;
      // Log invalid and canceled requests at debug level, so that a peer cannot flood the log.
      const level = request.signal.aborted || errorCode(error) === 'SWARM_BAD_MESSAGE' ? 'debug' : 'warn';
      logger[level]('failed to handle a request from a peer', { peer: request.peer, name, error });
      return FAILED;
    }
  };
  const runLimited: Serving['runLimited'] = async (peer, signal, work) => {
    const { servedPerSecond: tokensPerSecond } = options;
    const limit = limits.get(peer) ?? {
      concurrency: createSemaphore(options.maxServedPerPeer),
      rate: createTokenBucket({ tokensPerSecond, burst: 2 * tokensPerSecond, nowMs: clock.now() }),
    };
    setRecent(limits, peer, limit, MAX_PEERS);
    const paced = async (): Promise<void> => {
      const waitMs = limit.rate.take(clock.now(), 1);
      if (waitMs > 0) await clock.sleep(waitMs);
      if (!signal.aborted) await work((bytes) => void limit.rate.take(clock.now(), Math.floor(bytes / BYTES_PER_CALL)));
    };
    await limit.concurrency.run(paced, { signal });
  };
  const serving: Serving = { ...deps, idleTimeoutMs: options.idleTimeoutMs, memory, accepts, answer, runLimited };
  return {
    handle(name, { maxRequestBytes }, handler) {
      if (handlers.has(name)) throw new TypeError(`${name} already has a handler`);
      const entry = { maxRequestBytes, handler };
      handlers.set(name, entry);
      return () => {
        if (handlers.get(name) === entry) handlers.delete(name);
      };
    },
    serve: (peer, stream) => serveCall(serving, peer, stream),
    answer,
  };
}

interface Serving extends ServerDeps {
  readonly idleTimeoutMs: number;
  readonly memory: RequestMemory;
  readonly accepts: (name: string, byteLength: number) => boolean;
  readonly answer: CallServer['answer'];
  /**
   * Runs `work` within the peer's concurrency and rate limits. `work` reports the bytes transferred through `charge`,
   * which delays the peer's later calls.
   */
  readonly runLimited: (
    peer: PeerId,
    signal: AbortSignal,
    work: (charge: (bytes: number) => void) => Promise<void>,
  ) => Promise<void>;
}

/** Serves one call. The client closes the stream once it has received the response, or to cancel the call. */
function serveCall(serving: Serving, peer: PeerId, stream: Stream): void {
  const { clock, traffic, memory } = serving;
  const ending = new AbortController();
  const { signal } = ending;
  let state: 'header' | 'request' | 'answering' | 'refusing' | 'answered' = 'header';
  let name = '';
  let release = (): void => {};
  let newBytes = 0;

  const end = (error: Error = ENDED): void => {
    watch.stop();
    // A running handler still references the request, so keep its memory reserved.
    if (state !== 'answering') release();
    if (state !== 'answered') ending.abort(error);
    stream.abort(error);
  };
  const watch = createStallWatch(clock, serving.idleTimeoutMs, end);
  const send = ({ status, bytes }: Answer): Promise<void> => {
    watch.touch();
    return writeStream(stream, traffic, frames(answerHeader.encode({ status }), bytes), watch.touch);
  };
  const respond = async (bytes: Uint8Array): Promise<void> => {
    state = 'answering';
    watch.pause(); // A slow handler must not count as a stalled peer.
    try {
      await serving.runLimited(peer, signal, async (charge) => {
        const answer = await serving.answer(name, { peer, bytes, signal });
        charge(bytes.length + answer.bytes.length);
        await send(answer);
      });
      state = 'answered';
    } finally {
      release();
    }
  };
  const decode = createFrameDecoder({
    onLength(byteLength) {
      if (state === 'header' && byteLength <= MAX_HEADER_BYTES) return;
      if (state !== 'request') throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer sent an invalid request');
      if (!serving.accepts(name, byteLength)) throw REFUSED;
      release = memory.reserve(peer, byteLength + CALL_OVERHEAD_BYTES, end);
      signal.throwIfAborted();
    },
    onFrame(frame) {
      if (state === 'request') return void respond(frame).catch(end);
      name = callHeader.decode(frame).name;
      state = 'request';
    },
  });
  const onChunk = (chunk: Uint8Array): void => {
    if (state === 'refusing') return;
    newBytes += chunk.length;
    if (newBytes >= MIN_PROGRESS_BYTES) {
      newBytes = 0;
      watch.touch();
    }
    try {
      decode(chunk);
    } catch (error) {
      if (error !== REFUSED) throw error;
      state = 'refusing';
      send(REFUSED).catch(end);
    }
  };
  watch.expect();
  readStream(stream, traffic, { onChunk, onEnd: end });
}
