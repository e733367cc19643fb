import type { PeerId } from '@quarry/content';
import { createSemaphore, createStallWatch, createTokenBucket } from '@quarry/runtime';
import type { Clock, Logger, Semaphore, StallWatch, TokenBucket } from '@quarry/runtime';
import type { Answer, PacedAnswer, Request } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { answerHead, asError, REQUEST_HEAD_BYTES, requestByteLength } from './buffered-stream.ts';
import type { FramedStream } from './buffered-stream.ts';
import type { Traffic } from './traffic.ts';

/** Answers requests of peers: one at a time per stream, and a limited number per peer. */
export interface ExchangeServer {
  /**
   * Takes over a stream. `readService` determines the protocol of the next request. Resolves when the stream has ended,
   * and never rejects.
   */
  serve(peer: PeerId, stream: FramedStream, readService: () => Promise<Service>): Promise<void>;
  forget(peer: PeerId): void;
  close(error: Error): void;
}

export interface Service {
  readonly protocol: string;
  readonly maxRequestBytes: number;
  readonly handler: (request: Request) => Promise<Answer>;
}

export interface ExchangeServerOptions {
  readonly maxServedPerPeer: number;
  readonly idleTimeoutMs: number;
}

/** Memory for requests that are not answered yet. The largest one, to hold an image, has 8 MiB. */
const MAX_REQUEST_MEMORY_BYTES = 64 * 1024 * 1024;
/** A request is cancelled if fewer bytes than this arrive within `idleTimeoutMs`, except at its end. */
const MIN_PROGRESS_BYTES = 64 * 1024;

/** Limit on requests of one peer. At 10 Gbit/s a peer can ask for 4,800 pieces of 256 KiB in a second. */
const REQUEST_RATE = { burst: 10_000, tokensPerSecond: 5000 };

const NO_BYTES = new Uint8Array(0);

interface Turns {
  readonly atOnce: Semaphore;
  readonly rate: TokenBucket;
}

interface Exchange {
  readonly peer: PeerId;
  readonly stream: FramedStream;
  readonly service: Service;
  readonly watch: StallWatch;
}

type SendPart = (part: Uint8Array, isMoreComing: boolean) => Promise<void>;

export function createExchangeServer(
  deps: { readonly clock: Clock; readonly logger: Logger; readonly traffic: Traffic },
  options: ExchangeServerOptions,
): ExchangeServer {
  const turnsByPeer = new Map<PeerId, Turns>();
  const streams = new Set<FramedStream>();
  const memory = createRequestMemory({ maxBytes: MAX_REQUEST_MEMORY_BYTES });

  const turnsOf = (peer: PeerId): Turns => {
    const turns = turnsByPeer.get(peer) ?? {
      atOnce: createSemaphore(options.maxServedPerPeer),
      rate: createTokenBucket({ ...REQUEST_RATE, nowMs: deps.clock.now() }),
    };
    turnsByPeer.set(peer, turns);
    return turns;
  };
  return {
    async serve(peer, stream, readService) {
      streams.add(stream);
      stream.expect(true);
      const head = new Uint8Array(REQUEST_HEAD_BYTES);
      let protocol: string | undefined;
      try {
        for (;;) {
          const service = await readService();
          protocol = service.protocol;
          await stream.fill(head);
          const byteLength = requestByteLength(head);
          if (byteLength > service.maxRequestBytes) {
            throw new SwarmError(
              'SWARM_TOO_LARGE',
              `a request of ${byteLength} bytes, more than ${service.maxRequestBytes}`,
            );
          }
          stream.expect(true, byteLength);
          const release = memory.reserve(peer, byteLength, () => stream.abort(tooMuchMemory(peer)));
          const { atOnce, rate } = turnsOf(peer);
          try {
            const waitMs = rate.take(deps.clock.now(), 1);
            if (waitMs > 0) await deps.clock.sleep(waitMs);
            await atOnce.run(async () => {
              deps.traffic.openServed += 1;
              try {
                await answerOne(deps, { peer, stream, service }, byteLength, options.idleTimeoutMs);
              } finally {
                deps.traffic.openServed -= 1;
              }
            });
          } finally {
            release();
          }
        }
      } catch (error) {
        stream.abort(asError(error));
        if (!(error instanceof SwarmError && error.code === 'SWARM_UNREACHABLE')) {
          deps.logger.debug('broke off a request', { peer, protocol, error });
        }
      } finally {
        streams.delete(stream);
      }
    },
    forget: (peer) => void turnsByPeer.delete(peer),
    close(error) {
      for (const stream of streams) stream.abort(error);
    },
  };
}

async function answerOne(
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  { peer, stream, service }: Omit<Exchange, 'watch'>,
  byteLength: number,
  idleTimeoutMs: number,
): Promise<void> {
  const watch = createStallWatch(clock, idleTimeoutMs, () =>
    stream.abort(
      new SwarmError('SWARM_STALLED', `no data from or to the peer for ${idleTimeoutMs} ms`, { details: { peer } }),
    ),
  );
  watch.expect();
  try {
    await answerWatched({ peer, stream, service, watch }, byteLength, logger);
  } finally {
    watch.stop();
  }
}

/** Only sending is watched for stalls, because the peer cannot know how long the answer takes to create. */
async function answerWatched(
  { peer, stream, service, watch }: Exchange,
  byteLength: number,
  logger: Logger,
): Promise<void> {
  const bytes = new Uint8Array(byteLength);
  let countedBytes = 0;
  await stream.fill(bytes, (filledBytes) => {
    if (filledBytes - countedBytes < MIN_PROGRESS_BYTES) return;
    countedBytes = filledBytes;
    watch.touch();
  });
  watch.pause();
  /** A part may be reported as sent while the next one waits for its turn. */
  let isSending = false;
  const onPart = (): void => {
    if (isSending) watch.touch();
  };
  stream.expect(false);
  if (!stream.isOpen)
    throw new SwarmError('SWARM_UNREACHABLE', 'the peer closed the connection', { details: { peer } });
  const cancelling = new AbortController();
  const forget = stream.onEnd((error) => cancelling.abort(error));
  try {
    const answer = await tryHandle(service, { peer, bytes, signal: cancelling.signal }, logger);
    const send: SendPart = async (part, isMoreComing) => {
      isSending = true;
      watch.touch();
      await stream.send(part, onPart, isMoreComing);
      isSending = false;
      watch.pause();
    };
    const paced = typeof answer === 'object' && 'body' in answer ? answer : undefined;
    let isWhole = false;
    try {
      stream.expect(true); // The peer may receive the answer before this side knows that it was sent.
      await sendAnswer(answer, send);
      isSending = true;
      watch.touch();
      await stream.flush?.(); // The source of the answer counts it as in flight until then.
      isWhole = true;
    } catch (error) {
      stream.abort(asError(error)); // The socket must let go of the body first.
      throw error;
    } finally {
      paced?.onEnd?.(isWhole);
      if (stream.flush) paced?.release?.(paced.body);
    }
  } finally {
    forget();
  }
}

function tooMuchMemory(peer: PeerId): SwarmError {
  return new SwarmError('SWARM_TOO_LARGE', 'unanswered requests take too much memory', { details: { peer } });
}

/** The peer only learns that the handler failed, and not why. */
async function tryHandle(
  { handler, protocol }: Service,
  request: Request,
  logger: Logger,
): Promise<Answer | 'failed' | 'refused'> {
  try {
    return await handler(request);
  } catch (error) {
    if (error instanceof SwarmError && error.code === 'SWARM_REFUSED') return 'refused';
    if (!request.signal.aborted) logger.warn('a request handler failed', { peer: request.peer, protocol, error });
    return 'failed';
  }
}

async function sendAnswer(answer: Answer | 'failed' | 'refused', send: SendPart): Promise<void> {
  if (typeof answer === 'string') return await send(answerHead(answer), false);
  const { head, body, pace }: PacedAnswer = 'body' in answer ? answer : { head: NO_BYTES, body: answer };
  let heads: Uint8Array = Buffer.concat([answerHead({ byteLength: head.length + body.length }), head]);
  let at = 0;
  do {
    const end = pace && at < body.length ? at + (await pace(body.length - at)) : body.length;
    // The heads wait for the first slice, because a peer takes them as the sign that the piece is on its way.
    if (heads.length > 0) await send(heads, end > 0);
    heads = NO_BYTES;
    await send(body.subarray(at, end), end < body.length);
    at = end;
  } while (at < body.length);
}

/**
 * Limits the memory for requests that are not answered yet, over all peers together. Every request is accepted. If the
 * limit is exceeded, the peer with the most memory loses its oldest requests. So a peer that sends large requests and
 * does not finish them cannot keep out others.
 */
export interface RequestMemory {
  /** Counts a request until the returned function is called. `cancel` is called if the peer loses it. */
  reserve(peer: PeerId, bytes: number, cancel: () => void): () => void;
}

interface Reservation {
  readonly bytes: number;
  readonly cancel: () => void;
}

export function createRequestMemory(options: { readonly maxBytes: number }): RequestMemory {
  const byPeer = new Map<PeerId, { bytes: number; readonly requests: Set<Reservation> }>();
  let totalBytes = 0;

  const release = (peer: PeerId, request: Reservation): void => {
    const held = byPeer.get(peer);
    if (!held?.requests.delete(request)) return;
    held.bytes -= request.bytes;
    totalBytes -= request.bytes;
    if (held.requests.size === 0) byPeer.delete(peer);
  };
  const cancelOldestOfMost = (): void => {
    let [mostBytes, heaviest]: [number, PeerId | undefined] = [0, undefined];
    for (const [peer, { bytes }] of byPeer) if (bytes > mostBytes) [mostBytes, heaviest] = [bytes, peer];
    if (heaviest === undefined) return;
    const [oldest] = byPeer.get(heaviest)?.requests ?? [];
    if (!oldest) return;
    release(heaviest, oldest);
    oldest.cancel();
  };
  return {
    reserve(peer, bytes, cancel) {
      const request = { bytes, cancel };
      const held = byPeer.get(peer) ?? { bytes: 0, requests: new Set() };
      byPeer.set(peer, held);
      held.requests.add(request);
      held.bytes += bytes;
      totalBytes += bytes;
      while (totalBytes > options.maxBytes) cancelOldestOfMost();
      return () => release(peer, request);
    },
  };
}
