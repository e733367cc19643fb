// Request routing, the context passed to request handlers, and helpers for writing response headers.
import type { IncomingMessage, ServerResponse } from 'node:http';
import { imageRef, type ImageRef } from '@quarry/content';
import type { Clock, Logger } from '@quarry/runtime';
import type { BaseImages } from './base-images.ts';
import type { GlanceMetadata } from './glance/image-metadata.ts';
import type { Throttle } from './glance/throttle.ts';
import type { Upstream } from './glance/upstream.ts';
import type { UpstreamResponse } from './glance/upstream-messages.ts';
import { endToEndHeaders, type RawHeaders } from './headers.ts';
import type { GatewayTuning } from './options.ts';
import type { GlanceCaller, GatewayObserver, ImageService, Preparation, PreparedDisks } from './ports.ts';
import type { Spool } from './spool.ts';

/** An HTTP request to the gateway, together with its response. */
export interface Exchange {
  readonly route: Route;
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly caller: GlanceCaller;
  /** Address and port of the client. */
  readonly client: string;
  /**
   * Aborts with GATEWAY_CLIENT_GONE if the client disconnects before the response is complete, or with GATEWAY_CLOSED
   * if the gateway has to shut down.
   */
  readonly signal: AbortSignal;
  readonly startedAtMs: number;
  /**
   * Call this once Glance has accepted the caller's token. Until then, the connection can be closed to free a slot for
   * another client.
   */
  readonly accept: () => void;
}

/**
 * Handles one request to completion. If the handler rejects, the gateway sends an error response, or closes the
 * connection if the response has already started.
 */
export type Handler = (exchange: Exchange) => Promise<void>;

/** Returns the client's request headers. Repeated headers are joined the way Node joins them. */
export function callerOf(request: IncomingMessage): GlanceCaller {
  const headers: Record<string, string> = {};
  for (const [name, value] of Object.entries(request.headers)) {
    if (value !== undefined) headers[name] = Array.isArray(value) ? value.join(', ') : value;
  }
  return { headers };
}

/** Whether the request has a body, or might have one because it uses a transfer encoding (RFC 9112, 6.3). */
export function hasBody(request: IncomingMessage): boolean {
  if (request.headers['transfer-encoding'] !== undefined) return true;
  return Number(request.headers['content-length'] ?? 0) > 0;
}

export interface GatewayDeps {
  readonly images: ImageService;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly observer: GatewayObserver;
  /** Buffers upload data on disk until it is chunked. Without a spool, chunking limits the speed of an upload. */
  readonly overflow?: Spool | undefined;
  readonly preparedDisks?: PreparedDisks | undefined;
}

/** Dependencies and state shared by the request handlers. */
export interface HandlerDeps extends GatewayDeps {
  readonly upstream: Upstream;
  readonly throttle: Throttle;
  readonly tuning: GatewayTuning;
  readonly recentMetadata: RecentMetadata;
  readonly baseImages: BaseImages;
  /**
   * Disks that Quarry plans to prepare for an unshelve, keyed by `downloadKey`. In each case, the gateway removed the
   * hash from the image metadata that it sent to the client.
   */
  readonly preparations: Map<string, Preparation>;
  /** The error that made a download stop waiting for a seeder, keyed by `downloadKey`. */
  readonly endedWaits: Map<string, unknown>;
  /**
   * In-flight downloads that might come from Nova. While a download has exclusive access to its image, it maps to a
   * promise that other downloads of that image must wait for.
   */
  readonly downloads: Map<Exchange, Promise<void> | undefined>;
}

/** Image metadata that Glance recently returned to clients of this gateway. See `recent-metadata.ts`. */
export interface RecentMetadata {
  /**
   * Replaces the metadata stored for this caller, and waits for its watchers. Pass undefined if Glance's response
   * contained no usable metadata.
   */
  note(show: Exchange, metadata: GlanceMetadata | undefined): Promise<void>;
  /** Records that Glance has accepted an upload, after which Nova fetches the metadata once more. */
  noteUpload(upload: Exchange): void;
  /** Whether this is the metadata request that follows an upload. Returns true only once for each upload. */
  takeUpload(show: Exchange): boolean;
  /** Notifies watchers that Glance has deleted an image. */
  noteDeletion(image: ImageRef): void;
  /** Removes and returns the metadata last sent to this caller. Returns undefined if it is older than `maxAgeMs`. */
  take(exchange: Exchange, maxAgeMs: number): GlanceMetadata | undefined;
  /**
   * Notifies `watcher` when this caller receives newer metadata or the image is deleted, until the result is disposed.
   */
  watch(exchange: Exchange, watcher: MetadataWatcher): Disposable;
}

export interface MetadataWatcher {
  /**
   * `rawHeaders` are the headers of the caller's metadata request, which carry its current tokens. The response to that
   * request waits for the result, which must not reject.
   */
  onMetadata(metadata: GlanceMetadata | undefined, rawHeaders: RawHeaders): Promise<void>;
  onDeleted(): void;
}

/**
 * Returns a key that correlates the requests of one download, using the request ID that Nova sends with each of them.
 * Returns undefined for other clients, which send no request ID.
 */
export function downloadKey({ request, route }: Exchange): string | undefined {
  const requestId = request.headers['x-openstack-request-id'];
  return typeof requestId === 'string' ? `${requestId} ${route.image}` : undefined;
}

/** The request types that have their own handler. Everything else is `other` and is forwarded to Glance. */
export type Route =
  | { readonly kind: 'show' | 'file-get' | 'file-put' | 'delete'; readonly image: ImageRef }
  | { readonly kind: 'other'; readonly image?: undefined };

const OTHER: Route = { kind: 'other' };

/**
 * Matches only the canonical form of an image path. Paths with escapes, doubled slashes or other irregularities are
 * forwarded to Glance. Image IDs are case-sensitive UUIDs.
 */
const IMAGE_PATH = /^\/v2\/images\/([0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})(\/file)?(?:\?[^#]*)?$/;

/** @param target the unmodified path and query from the request line */
export function route(method: string, target: string): Route {
  const match = IMAGE_PATH.exec(target);
  if (match?.[1] === undefined) return OTHER;
  const kind = kindOf(method, match[2] !== undefined);
  return kind === undefined ? OTHER : { kind, image: imageRef(match[1]) };
}

function kindOf(method: string, isFile: boolean): Exclude<Route['kind'], 'other'> | undefined {
  if (method === 'GET') return isFile ? 'file-get' : 'show';
  if (method === 'PUT') return isFile ? 'file-put' : undefined;
  return method === 'DELETE' && !isFile ? 'delete' : undefined;
}

/** Writes the status line and end-to-end headers of a Glance response to the client. */
export function writeHeadOf(response: ServerResponse, answer: UpstreamResponse): void {
  const headers = endToEndHeaders(answer.rawHeaders);
  // If an error response has no Content-Type, Nova fails on the missing header instead of retrying.
  if (answer.status >= 400 && answer.header('content-type') === undefined) headers.push('Content-Type', 'text/plain');
  writeHead(response, answer.status, answer.statusMessage, headers);
}

/** Writes exactly the given headers, plus the `Connection` header that Glance would send. */
export function writeHead(response: ServerResponse, status: number, message: string, headers: readonly string[]): void {
  const sent = [...headers];
  response.sendDate = false;
  // Keep-alive is the default in HTTP/1.1, but Glance echoes the header if the client sent it, so do the same. If the
  // connection is about to close, Node adds the header itself.
  if (response.shouldKeepAlive && response.req.httpVersionMinor >= 1) {
    if (response.req.headers.connection?.toLowerCase() === 'keep-alive') sent.push('Connection', 'keep-alive');
    else response.removeHeader('Connection');
  }
  response.writeHead(status, message, sent);
}
