import type { PeerId } from '@quarry/content';
import { createSemaphore, createStallWatch } from '@quarry/runtime';
import type { Clock, Semaphore } from '@quarry/runtime';
import type { Connection, Stream } from '@libp2p/interface';
import type { RequestOptions } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { ANSWER_HEAD_BYTES, asError, parseAnswerHead, requestFrame } from './buffered-stream.ts';
import type { FramedStream } from './buffered-stream.ts';
import type { Traffic } from './traffic.ts';

/**
 * Sends requests on long-lived streams, one at a time on each. Limits the number of simultaneous requests per peer and
 * protocol.
 */
export interface ExchangeClient {
  request(peer: PeerId, protocol: string, bytes: Uint8Array, options: RequestOptions): Promise<Uint8Array>;
  close(error: Error): void;
}

export interface ExchangeClientDeps {
  readonly clock: Clock;
  readonly traffic: Traffic;
  /**
   * Opens a stream for requests of this protocol, or of any protocol. Rejects with a SwarmError or the signal's reason.
   */
  readonly open: (peer: PeerId, protocol: string, signal: AbortSignal) => Promise<FramedStream>;
}

export interface ExchangeClientOptions {
  readonly maxStreamsPerPeer: number;
  readonly idleTimeoutMs: number;
  readonly idleStreamMs: number;
  /** Whether a stream carries requests of any protocol. Then each request contains the protocol name. */
  readonly isForAny?: boolean;
}

interface IdleStream {
  readonly stream: FramedStream;
  readonly sinceMs: number;
  readonly forget: () => void;
}

/** Number of peers and protocols at which those without a request are forgotten. */
const MAX_TURNS = 16_384;

export function createExchangeClient(deps: ExchangeClientDeps, options: ExchangeClientOptions): ExchangeClient {
  const turns = new Map<string, Semaphore>();
  const running = new Set<AbortController>();
  const idles = createIdleStreams(deps.clock, options.idleStreamMs);
  let closed: Error | undefined;

  const turnsFor = (key: string): Semaphore => {
    const known = turns.get(key);
    if (known) return known;
    if (turns.size >= MAX_TURNS) for (const [other, { active }] of turns) if (active === 0) turns.delete(other);
    const made = createSemaphore(options.maxStreamsPerPeer);
    turns.set(key, made);
    return made;
  };

  const exchange = async (
    [peer, protocol, bytes]: readonly [PeerId, string, Uint8Array],
    { maxBytes, buffers, onProgress, signal, idleTimeoutMs = options.idleTimeoutMs }: RequestOptions,
  ): Promise<Uint8Array> => {
    const key = options.isForAny === true ? peer : `${peer} ${protocol}`;
    // Aborted by the caller, by a stall, and when the network closes.
    const ending = new AbortController();
    const cancel = (): void => ending.abort(signal?.reason);
    const watch = createStallWatch(deps.clock, idleTimeoutMs, () =>
      ending.abort(stalled(peer, protocol, idleTimeoutMs)),
    );
    watch.expect();
    if (signal?.aborted) cancel();
    else signal?.addEventListener('abort', cancel, { once: true });
    running.add(ending);
    deps.traffic.openRequests += 1;
    let stream: FramedStream | undefined;
    try {
      stream = idles.take(key) ?? (await deps.open(peer, protocol, ending.signal));
      const used = stream;
      ending.signal.throwIfAborted();
      ending.signal.addEventListener('abort', () => used.abort(asError(ending.signal.reason)), { once: true });
      used.expect(true);
      await used.send(requestFrame(bytes, options.isForAny === true ? protocol : undefined), watch.touch);
      const head = new Uint8Array(ANSWER_HEAD_BYTES);
      await used.fill(head, watch.touch);
      const byteLength = answerLength(head, maxBytes, { peer, protocol });
      if (byteLength instanceof Error) {
        idles.keep(key, used);
        stream = undefined;
        throw byteLength;
      }
      watch.pause(); // This side has no free buffer, which is no stall of the peer.
      const answer = await (buffers ? buffers.take(byteLength, ending) : newBuffer(byteLength));
      try {
        for (let filled = 0; filled < byteLength; ) {
          watch.pause();
          const paced = (await buffers?.pace?.(byteLength - filled, ending)) ?? byteLength;
          watch.touch();
          const before = filled;
          const part = answer.subarray(before, before + paced);
          await used.fill(part, (partBytes) => {
            watch.touch();
            onProgress?.(before + partBytes);
          });
          filled += part.length;
        }
      } catch (error) {
        buffers?.give(answer);
        throw error;
      }
      idles.keep(key, used);
      stream = undefined;
      return answer;
    } catch (error) {
      stream?.abort(asError(error));
      // libp2p throws its own error for an aborted signal. The signal's reason is more precise.
      throw ending.signal.aborted ? ending.signal.reason : error;
    } finally {
      watch.stop();
      running.delete(ending);
      deps.traffic.openRequests -= 1;
      signal?.removeEventListener('abort', cancel);
    }
  };

  return {
    async request(peer, protocol, bytes, requestOptions) {
      if (closed) throw closed;
      const work = (): Promise<Uint8Array> => {
        if (closed) throw closed;
        return exchange([peer, protocol, bytes], requestOptions);
      };
      return await turnsFor(`${peer} ${protocol}`).run(work, requestOptions);
    },
    close(error) {
      closed = error;
      for (const ending of running) ending.abort(error);
      idles.close();
    },
  };
}

/** Streams without a request, by key. The last one of each list was used most recently, and is used next. */
interface IdleStreams {
  take(key: string): FramedStream | undefined;
  keep(key: string, stream: FramedStream): void;
  close(): void;
}

/** Streams that were not used for `idleMs` are closed. */
function createIdleStreams(clock: Clock, idleMs: number): IdleStreams {
  const idles = new Map<string, IdleStream[]>();
  let isClosed = false;
  const closeIdle = (untilMs: number): void => {
    for (const [key, idle] of idles) {
      for (const { stream } of idle.filter(({ sinceMs }) => sinceMs <= untilMs)) stream.close();
      if (idle.length === 0) idles.delete(key);
    }
  };
  let cancelSweep = (): void => {};
  const sweep = (): void => {
    closeIdle(clock.now() - idleMs);
    cancelSweep = clock.after(idleMs, sweep);
  };
  sweep();
  return {
    take(key) {
      const idle = idles.get(key)?.pop();
      idle?.forget();
      return idle?.stream;
    },
    keep(key, stream) {
      stream.expect(false);
      if (!stream.isOpen || isClosed) return stream.close();
      const idle = idles.get(key) ?? [];
      idles.set(key, idle);
      const forget = stream.onEnd(() => {
        const at = idle.findIndex((one) => one.stream === stream);
        if (at >= 0) idle.splice(at, 1);
      });
      idle.push({ stream, sinceMs: clock.now(), forget });
    },
    close() {
      isClosed = true;
      cancelSweep();
      closeIdle(Infinity);
    },
  };
}

/** Without clearing it first, because every byte is written before it is used. */
function newBuffer(byteLength: number): Uint8Array {
  return new Uint8Array(Buffer.allocUnsafeSlow(byteLength).buffer);
}

/**
 * Returns the length of the answer, or the error that the peer answered. Throws if the stream cannot be used any more.
 */
function answerLength(
  bytes: Uint8Array,
  maxBytes: number,
  asked: { readonly peer: PeerId; readonly protocol: string },
): number | SwarmError {
  const head = parseAnswerHead(bytes);
  if (head === undefined)
    throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer sent an invalid answer', { details: asked });
  if (head === 'refused') return new SwarmError('SWARM_REFUSED', 'the peer refused the request', { details: asked });
  if (head === 'failed') {
    return new SwarmError('SWARM_UNREACHABLE', 'the peer could not answer', { details: asked, canRetry: true });
  }
  const { byteLength } = head;
  if (byteLength > maxBytes) {
    throw new SwarmError(
      'SWARM_TOO_LARGE',
      `the peer announced an answer of ${byteLength} bytes, but at most ${maxBytes} were requested`,
      { details: { ...asked, byteLength, maxBytes } },
    );
  }
  return byteLength;
}

function stalled(peer: PeerId, protocol: string, idleTimeoutMs: number): SwarmError {
  return new SwarmError('SWARM_STALLED', `no data from or to the peer for ${idleTimeoutMs} ms`, {
    details: { peer, protocol, idleTimeoutMs },
    canRetry: true,
  });
}

export interface StreamTarget {
  readonly peer: PeerId;
  readonly protocol: string;
  readonly signal: AbortSignal;
}

/**
 * Opens a stream on the newest connection to a peer. Older ones may be dead if the peer has restarted. Throws a
 * SwarmError, also if the signal aborts.
 */
export async function openStream(
  connections: readonly Connection[],
  { peer, protocol, signal }: StreamTarget,
  maxOutboundStreams: number,
): Promise<Stream> {
  const details = { peer, protocol };
  const connection = connections.findLast(({ status }) => status === 'open');
  if (!connection) throw new SwarmError('SWARM_UNREACHABLE', 'the peer is not connected', { details, canRetry: true });
  try {
    return await connection.newStream(protocol, { signal, maxOutboundStreams });
  } catch (cause) {
    if (cause instanceof Error && cause.name === 'UnsupportedProtocolError') {
      throw new SwarmError('SWARM_REFUSED', `the peer does not speak ${protocol}`, { details, cause });
    }
    throw new SwarmError('SWARM_UNREACHABLE', 'the connection to the peer broke', { details, cause, canRetry: true });
  }
}
