import http from 'node:http';
import https from 'node:https';
import { createStallWatch, decompressed, isCompression, loadUndici, type Clock } from '@quarry/runtime';
import { GatewayError } from '../gateway-error.ts';
import { endToEndHeaders, findHeader } from '../headers.ts';
import { gatewayDefaults, type GatewayTuning } from '../options.ts';
import { findGlance, readData, readMetadata, SAFE_METHODS, sendRequest, StaleConnection } from './send-request.ts';
import { createUploadAgent } from './upload-agent.ts';
import type { UpstreamRequest, UpstreamAnswer } from './upstream-messages.ts';

type BodyFilter = (body: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>;

export interface Upstream {
  /** Scheme, host and port, and whatever path Glance is under. */
  readonly url: string;
  /**
   * Resolves with the headers of the answer, whatever the status. The request's body may still be under way. Redirects
   * are not followed. An answer is decompressed if a proxy has ignored `Accept-Encoding: identity`.
   * @throws GatewayError GATEWAY_GLANCE_UNREACHABLE, GATEWAY_STALLED, GATEWAY_BAD_RESPONSE (`canRetry` tells whether the
   * client may try again), the error of the body, and the signal's reason
   */
  request(request: UpstreamRequest): Promise<UpstreamAnswer>;
  /** Like `request`, for a GET of the gateway itself whose answer is no image. The headers come in lower case. */
  get(request: Pick<UpstreamRequest, 'path' | 'rawHeaders' | 'signal'>): Promise<UpstreamAnswer>;
  /**
   * The whole body of a small answer, after `filter`.
   * @throws GatewayError as readBody; GATEWAY_BAD_RESPONSE if it is too large
   */
  readAnswer(answer: UpstreamAnswer, filter?: BodyFilter): Promise<Buffer>;
  /** Drops an answer. A small one is read to its end, so that the connection can be used again. */
  discardAnswer(answer: UpstreamAnswer): void;
  /** Another server of the same cloud: with the same certificate authorities and limits. It closes with this one. */
  at(url: string): Upstream;
  /** Aborts all running requests. */
  close(): void;
}

export interface UpstreamOptions extends Partial<Pick<GatewayTuning, 'stallMs' | 'acceptMs' | 'answerMs'>> {
  /** Base URL of the real Glance. It may have a path. */
  readonly url: string;
  /** Certificate authorities for Glance, as PEM; default: those that the host trusts. */
  readonly caFile?: string | undefined;
}

/**
 * HTTP/1.1 to one Glance. Headers are sent as the client sent them, except `Host`, which names Glance: a proxy in
 * front of Glance may route by host name.
 */
export function createUpstream({ clock }: { readonly clock: Clock }, options: UpstreamOptions): Upstream {
  const limits = { ...gatewayDefaults, ...options };
  const closing = new AbortController();
  const glance = findGlance(options, { clock, closing: closing.signal, limits });
  const Agent = glance.tls ? https.Agent : http.Agent;
  const common = {
    lookup: glance.lookup,
    noDelay: true,
    highWaterMark: gatewayDefaults.socketBufferBytes,
  };
  // Firewalls forget idle connections and drop what is sent on them, so a connection is not kept for long.
  const timeout = gatewayDefaults.idleUpstreamMs;
  const maxFreeSockets = gatewayDefaults.maxIdleUpstreamConnections;
  const kept = new Agent({ ...common, keepAlive: true, maxFreeSockets, timeout, scheduling: 'lifo' });
  // Requests that must not be sent twice get a new connection: the server may just be closing a kept one, and it would
  // be unknown what arrived.
  const fresh = createUploadAgent(clock, { ...common, isTls: glance.tls !== undefined, graceMs: limits.stallMs });
  // Loaded now: later the disk may hang, or an upgrade may have replaced the files of the program.
  loadUndici().catch(() => {});

  return {
    url: glance.address.origin + glance.pathOf('/').slice(0, -1),
    async request(request) {
      closing.signal.throwIfAborted();
      request.signal.throwIfAborted();
      if (request.body !== undefined || !SAFE_METHODS.has(request.method)) return sendRequest(glance, request, fresh);
      const data = request.isData ? await readData(glance, request) : undefined;
      const answer =
        data ??
        (await sendRequest(glance, request, kept).catch((error: unknown) => {
          if (!(error instanceof StaleConnection)) throw error;
          return sendRequest(glance, request, fresh);
        }));
      return asRequested(request, answer);
    },
    async get(given) {
      await loadUndici(); // this time does not count as silence of Glance
      const request = { ...given, method: 'GET' };
      return asRequested(request, await readMetadata(glance, request));
    },
    readAnswer: (answer, filter) => readSmall(answer, clock, limits, filter),
    discardAnswer(answer) {
      const isSmall = Number(answer.header('content-length')) <= limits.maxDiscardedBytes;
      // The body is read only to keep the connection.
      if (isSmall) readSmall(answer, clock, limits).catch(() => {});
      else answer.body.destroy();
    },
    at(url) {
      const other = createUpstream({ clock }, { ...options, url });
      const close = (): void => {
        closing.signal.removeEventListener('abort', close);
        other.close();
      };
      closing.signal.addEventListener('abort', close);
      return { ...other, close };
    },
    close() {
      closing.abort(new GatewayError('GATEWAY_CLOSED', 'the gateway was closed'));
      kept.destroy();
      fresh.destroy();
    },
  };
}

function asRequested({ method, rawHeaders: requested }: UpstreamRequest, answer: UpstreamAnswer): UpstreamAnswer {
  const { status, statusMessage, body } = answer;
  const encoding = answer.header('content-encoding');
  const hasData = method === 'GET' && (status === 200 || status === 206);
  if (!hasData || !isCompression(encoding) || findHeader(requested, 'accept-encoding') !== 'identity') return answer;
  const rawHeaders = endToEndHeaders(answer.rawHeaders, ['content-encoding', 'content-length']);
  const header = (name: string): string | undefined => findHeader(rawHeaders, name);
  return { status, statusMessage, rawHeaders, header, body: decompressed(body, encoding) };
}

/** What a request to Glance needs. */
export interface GlanceDeps {
  readonly upstream: Upstream;
  readonly clock: Clock;
  readonly tuning: GatewayTuning;
}

/**
 * The body of an answer. `stallMs` limits the wait for each block; the time that the reader takes does not count.
 * @throws GatewayError GATEWAY_GLANCE_TRUNCATED, GATEWAY_STALLED, or the GatewayError that destroyed the body
 */
export async function* readBody({ body }: UpstreamAnswer, clock: Clock, stallMs: number): AsyncGenerator<Buffer> {
  let readBytes = 0;
  const watch = createStallWatch(clock, stallMs, () => {
    const message = `Glance sent no data for ${stallMs / 1000} s, after ${readBytes} bytes`;
    body.destroy(new GatewayError('GATEWAY_STALLED', message, { details: { readBytes, stallMs } }));
  });
  watch.expect();
  try {
    for await (const block of body as AsyncIterable<Buffer>) {
      readBytes += block.length;
      watch.pause();
      yield block;
      watch.touch();
    }
  } catch (cause) {
    if (cause instanceof GatewayError) throw cause;
    const message = `the connection to Glance broke after ${readBytes} bytes`;
    throw new GatewayError('GATEWAY_GLANCE_TRUNCATED', message, { details: { readBytes }, cause });
  } finally {
    watch.stop();
  }
}

async function readSmall(
  answer: UpstreamAnswer,
  clock: Clock,
  tuning: GatewayTuning,
  filter: BodyFilter = (body) => body,
): Promise<Buffer> {
  const { maxRecordBytes, stallMs } = tuning;
  const blocks: Uint8Array[] = [];
  let readBytes = 0;
  for await (const block of filter(readBody(answer, clock, stallMs))) {
    readBytes += block.length;
    if (readBytes > maxRecordBytes)
      throw new GatewayError('GATEWAY_BAD_RESPONSE', `the answer of Glance is larger than ${maxRecordBytes} bytes`);
    blocks.push(block);
  }
  return Buffer.concat(blocks);
}
