// One request to the gateway: its route, what its handler receives, and the head of its answer.
import type { IncomingMessage, ServerResponse } from 'node:http';
import { imageRef, type ImageRef } from '@quarry/content';
import type { Clock, Logger } from '@quarry/runtime';
import type { GlanceMetadata } from './glance/image-metadata.ts';
import type { Upstream } from './glance/upstream.ts';
import type { UpstreamAnswer } from './glance/upstream-messages.ts';
import { endToEndHeaders, type RawHeaders } from './headers.ts';
import type { GatewayTuning } from './options.ts';
import type { GlanceCaller, GatewayObserver, ImageService, Preparation, PreparedDisks } from './ports.ts';
import type { Spool } from './spool.ts';

/** One request and its answer. */
export interface Exchange {
  readonly route: Route;
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly caller: GlanceCaller;
  /** Address and port of the client. */
  readonly client: string;
  /**
   * Aborts with GATEWAY_CLIENT_GONE if the client leaves before the end of the answer, and with GATEWAY_CLOSED if the
   * gateway must close.
   */
  readonly signal: AbortSignal;
  readonly startedAtMs: number;
  /** To be called when Glance has accepted the caller. Until then, another client may get this connection's place. */
  readonly accept: () => void;
}

/**
 * Answers one request to its end. If it rejects, the gateway sends an error, or closes the connection if an answer has
 * begun.
 */
export type Handler = (exchange: Exchange) => Promise<void>;

/** The client's headers. Repeated ones are joined as in Node. */
export function callerOf(request: IncomingMessage): GlanceCaller {
  const headers: Record<string, string> = {};
  for (const [name, value] of Object.entries(request.headers)) {
    if (value !== undefined) headers[name] = Array.isArray(value) ? value.join(', ') : value;
  }
  return { headers };
}

/** Whether there is, or may be, a body (RFC 9112, 6.3). */
export function hasBody(request: IncomingMessage): boolean {
  if (request.headers['transfer-encoding'] !== undefined) return true;
  return Number(request.headers['content-length'] ?? 0) > 0;
}

export interface GatewayDeps {
  readonly images: ImageService;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly observer: GatewayObserver;
  /** Holds the data of an upload until it is cut. Without it, an upload is only as fast as the cutting. */
  readonly overflow?: Spool | undefined;
  readonly preparedDisks?: PreparedDisks | undefined;
}

/** The parts of the gateway that handlers use. */
export interface HandlerDeps extends GatewayDeps {
  readonly upstream: Upstream;
  readonly tuning: GatewayTuning;
  readonly records: ShownRecords;
  /** Preparations for downloads whose client got the metadata without the hash, by `downloadKey`. */
  readonly preparations: Map<string, Preparation>;
  /** Why a download has stopped waiting for a seeder, by `downloadKey`. */
  readonly endedWaits: Map<string, unknown>;
  /** Running downloads that may be Nova's. The value is a promise while the other downloads of the image must wait. */
  readonly downloads: Map<Exchange, Promise<void> | undefined>;
}

/** See `shown-records.ts`. */
export interface ShownRecords {
  /** Replaces the record of this caller. Undefined: Glance's answer was no usable record. */
  note(show: Exchange, record: GlanceMetadata | undefined): void;
  /** Reports that Glance has deleted an image. */
  noteDeletion(image: ImageRef): void;
  /** Returns the caller's last record and forgets it. Undefined if it is older than `maxAgeMs`. */
  take(exchange: Exchange, maxAgeMs: number): GlanceMetadata | undefined;
  /** Reports the later records of this caller, and the deletion of the image, until the result is disposed. */
  watch(exchange: Exchange, watcher: RecordWatcher): Disposable;
}

export interface RecordWatcher {
  /** `rawHeaders` are those of the caller's request, with its current tokens. */
  onShown(record: GlanceMetadata | undefined, rawHeaders: RawHeaders): void;
  onDeleted(): void;
}

/** Connects the requests of a download: Nova sends the same request id with each. Other clients send none. */
export function downloadKey({ request, route }: Exchange): string | undefined {
  const requestId = request.headers['x-openstack-request-id'];
  return typeof requestId === 'string' ? `${requestId} ${route.image}` : undefined;
}

/** The kinds of request that the gateway handles. All others are `other` and are passed on to Glance. */
export type Route =
  | { readonly kind: 'show' | 'file-get' | 'file-put' | 'delete'; readonly image: ImageRef }
  | { readonly kind: 'other'; readonly image?: undefined };

const OTHER: Route = { kind: 'other' };

/**
 * Matches only the plain spelling of a path. Escaped, doubled or odd paths are passed on to Glance. Ids are
 * case-sensitive UUIDs.
 */
const IMAGE_PATH = /^\/v2\/images\/([0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})(\/file)?(?:\?[^#]*)?$/;

/** @param target path and query of the request line, unchanged */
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

/** Status line and headers of an answer, as Glance sent them. */
export function writeHeadOf(response: ServerResponse, answer: UpstreamAnswer): void {
  const headers = endToEndHeaders(answer.rawHeaders);
  // If an error has no Content-Type, Nova fails on the missing header and does not try again.
  if (answer.status >= 400 && answer.header('content-type') === undefined) headers.push('Content-Type', 'text/plain');
  writeHead(response, answer.status, answer.statusMessage, headers);
}

/** Sends exactly these headers, and a `Connection` header as Glance would. */
export function writeHead(response: ServerResponse, status: number, message: string, headers: readonly string[]): void {
  const sent = [...headers];
  response.sendDate = false;
  // HTTP/1.1 keeps connections open by default, but Glance answers a client that asks for it. Node adds the header if
  // this connection closes.
  if (response.shouldKeepAlive && response.req.httpVersionMinor >= 1) {
    if (response.req.headers.connection?.toLowerCase() === 'keep-alive') sent.push('Connection', 'keep-alive');
    else response.removeHeader('Connection');
  }
  response.writeHead(status, message, sent);
}
