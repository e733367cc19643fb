import type { Exchange, HandlerDeps } from '../exchange.ts';
import type { Served } from '../ports/observer.ts';
import { sumBySource, type ByteSource } from './byte-source.ts';

/** Facts about one read that the audit log will have. */
export interface Tally {
  domain: string;
  served: Served;
  sentBytes: number;
  firstByteAtMs: number | undefined;
  reason: string | undefined;
  message?: string;
  /** The client took no more. */
  readerMs: number;
  readonly sources: ByteSource[];
}

export function createTally(): Tally {
  return {
    domain: 'unknown',
    served: 'passed',
    sentBytes: 0,
    firstByteAtMs: undefined,
    reason: undefined,
    readerMs: 0,
    sources: [],
  };
}

export function countSent({ clock }: HandlerDeps, tally: Tally, bytes: number): void {
  tally.firstByteAtMs ??= clock.now();
  tally.sentBytes += bytes;
}

export function clientRests(clock: HandlerDeps['clock'], tally: Tally): () => void {
  const beganMs = clock.now();
  return () => void (tally.readerMs += clock.now() - beganMs);
}

/** Only of reads that Glance allowed: a refusal is in Glance's own log. */
export function tell({ clock, observer }: HandlerDeps, exchange: Exchange, tally: Tally): void {
  const { request, response, caller, client, route, startedAtMs } = exchange;
  if (!response.headersSent || (response.statusCode !== 200 && response.statusCode !== 206)) return;
  const bytesBySource = sumBySource(tally.sources);
  const isPlain = tally.sources.length === 0;
  const entry = {
    requestId: caller.headers['x-openstack-request-id'],
    client,
    userAgent: caller.headers['user-agent'],
    image: route.image ?? 'unknown',
    domain: tally.domain,
    method: request.method ?? 'GET',
    status: response.statusCode,
    served: tally.served,
    sentBytes: tally.sentBytes,
    bytesBySource: isPlain ? { ...bytesBySource, origin: tally.sentBytes } : bytesBySource,
    firstByteMs: tally.firstByteAtMs === undefined ? undefined : tally.firstByteAtMs - startedAtMs,
    durationMs: clock.now() - startedAtMs,
    readerMs: tally.readerMs,
    reason: tally.reason,
    message: tally.message,
  };
  observer.served(entry, caller.headers.traceparent);
}
