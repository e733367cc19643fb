import {
  createStallWatch,
  decompressed,
  decompressedSmall,
  isCompression,
  loadUndici,
  poolPerTrustStore,
  type Clock,
} from '@quarry/runtime';
import { GatewayError } from '../gateway-error.ts';
import { endToEndHeaders, findHeader } from '../headers.ts';
import { gatewayDefaults, type GatewayTuning } from '../options.ts';
import { createKeepAliveAgent, createUploadAgent } from './agents.ts';
import { findGlance, readData, readMetadata, SAFE_METHODS, sendRequest, StaleConnection } from './send-request.ts';
import type { Throttle } from './throttle.ts';
import type { UpstreamRequest, UpstreamResponse } from './upstream-messages.ts';

type BodyFilter = (body: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>;

export interface Upstream {
  /** Glance's base URL: scheme, host, port and any path prefix. */
  readonly url: string;
  /**
   * Sends a request and resolves when the response headers arrive, whatever the status. The request body might still be
   * in transit at that point. Redirects are not followed. If a proxy ignored `Accept-Encoding: identity`, the response
   * is decompressed.
   * @throws GatewayError GATEWAY_GLANCE_UNREACHABLE, GATEWAY_STALLED or GATEWAY_BAD_RESPONSE (`canRetry` indicates
   *   whether the client can safely retry); any error from the request body; the signal's abort reason
   */
  request(request: UpstreamRequest): Promise<UpstreamResponse>;
  /**
   * Like `request`, but for the gateway's own GET requests that do not return image data. Response header names are
   * lowercase.
   */
  get(request: Pick<UpstreamRequest, 'path' | 'rawHeaders' | 'signal'>): Promise<UpstreamResponse>;
  /**
   * Reads the entire body of a small response into memory, passing it through `filter`.
   * @throws GatewayError the errors of `readBody`; GATEWAY_BAD_RESPONSE if the body is too large
   */
  readResponse(answer: UpstreamResponse, filter?: BodyFilter): Promise<Buffer>;
  /** Discards a response. A small body is drained so that the connection can be reused. */
  discardResponse(answer: UpstreamResponse): void;
  /**
   * Creates a client for another server in the same cloud, with the same CA certificates and limits. Closing this
   * client also closes the new one.
   */
  at(url: string): Upstream;
  /** Aborts all in-flight requests. */
  close(): void;
}

export interface UpstreamOptions extends Partial<Pick<GatewayTuning, 'stallMs' | 'responseMs'>> {
  /** Base URL of the upstream Glance server, optionally with a path prefix. */
  readonly url: string;
  /** PEM file with the CA certificates for Glance. Defaults to the host's trust store. */
  readonly caFile?: string | undefined;
}

/**
 * Creates an HTTP/1.1 client for one Glance endpoint. The client's headers are forwarded unchanged, except that `Host`
 * is set to Glance's address, because a proxy in front of Glance might route by host name.
 */
export function createUpstream({ clock }: { readonly clock: Clock }, options: UpstreamOptions): Upstream {
  const limits = { ...gatewayDefaults, ...options };
  const closing = new AbortController();
  const glance = findGlance(options, { clock, closing: closing.signal, limits });
  // A retired agent needs no cleanup, because its connections close once they are idle.
  const kept = poolPerTrustStore(glance, createKeepAliveAgent, () => {});
  // Requests that are unsafe to retry use a new connection. The server could be closing a keep-alive connection at the
  // same moment, and there would be no way to tell how much of the request arrived.
  const fresh = createUploadAgent(clock, limits.stallMs);
  // Load undici now, because a lazy import could later block on a hung disk, or find its files replaced by an upgrade.
  loadUndici().catch(() => {});

  return {
    url: glance.url.origin + glance.pathOf('/').slice(0, -1),
    async request(request) {
      closing.signal.throwIfAborted();
      request.signal.throwIfAborted();
      if (request.body !== undefined || !SAFE_METHODS.has(request.method)) return sendRequest(glance, request, fresh);
      const data = request.data ? await readData(glance, request) : undefined;
      const answer =
        data ??
        (await sendRequest(glance, request, kept()).catch((error: unknown) => {
          if (!(error instanceof StaleConnection)) throw error;
          return sendRequest(glance, request, fresh);
        }));
      return asRequested(request, answer, limits);
    },
    async get(given) {
      await loadUndici(); // load time must not count toward the response timeout
      const request = { ...given, method: 'GET' };
      return asRequested(request, await readMetadata(glance, request), limits);
    },
    readResponse: (answer, filter) => readSmall(answer, clock, limits, filter),
    discardResponse(answer) {
      const isSmall = Number(answer.header('content-length')) <= limits.maxDiscardedBytes;
      // Drain the body only so that the connection can be reused. Errors do not matter.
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
      kept().destroy();
      fresh.destroy();
    },
  };
}

function asRequested(
  { method, rawHeaders: requested }: UpstreamRequest,
  answer: UpstreamResponse,
  { maxMetadataBytes }: GatewayTuning,
): UpstreamResponse {
  const { status, statusMessage, body } = answer;
  const encoding = answer.header('content-encoding');
  const hasData = method === 'GET' && (status === 200 || status === 206);
  if (!hasData || !isCompression(encoding) || findHeader(requested, 'accept-encoding') !== 'identity') return answer;
  const rawHeaders = endToEndHeaders(answer.rawHeaders, ['content-encoding', 'content-length']);
  const header = (name: string): string | undefined => findHeader(rawHeaders, name);
  // A shelve reads the image's metadata, which must not depend on the cache disk.
  const isMetadata = header('content-type')?.startsWith('application/json') === true;
  const plain = isMetadata ? decompressedSmall(body, encoding, maxMetadataBytes) : decompressed(body, encoding);
  return { status, statusMessage, rawHeaders, header, body: plain };
}

/** The dependencies needed to send a request to Glance. */
export interface GlanceDeps {
  readonly upstream: Upstream;
  readonly throttle: Throttle;
  readonly clock: Clock;
  readonly tuning: GatewayTuning;
}

/**
 * Yields a response body. `stallMs` limits the wait for each block, excluding time spent in the consumer.
 * @throws GatewayError GATEWAY_GLANCE_TRUNCATED, GATEWAY_STALLED, or the GatewayError that the body was destroyed with
 */
export async function* readBody({ body }: UpstreamResponse, clock: Clock, stallMs: number): AsyncGenerator<Buffer> {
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
    const message = `the connection to Glance was lost after ${readBytes} bytes`;
    throw new GatewayError('GATEWAY_GLANCE_TRUNCATED', message, { details: { readBytes }, cause });
  } finally {
    watch.stop();
  }
}

async function readSmall(
  answer: UpstreamResponse,
  clock: Clock,
  tuning: GatewayTuning,
  filter: BodyFilter = (body) => body,
): Promise<Buffer> {
  const { maxMetadataBytes, stallMs } = tuning;
  const blocks: Uint8Array[] = [];
  let readBytes = 0;
  for await (const block of filter(readBody(answer, clock, stallMs))) {
    readBytes += block.length;
    if (readBytes > maxMetadataBytes)
      throw new GatewayError(
        'GATEWAY_BAD_RESPONSE',
        `the response from Glance is larger than ${maxMetadataBytes} bytes`,
      );
    blocks.push(block);
  }
  return Buffer.concat(blocks);
}
