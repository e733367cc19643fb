import { join } from 'node:path';
import type { FetchExplanation, FetchSummary } from '@quarry/console';
import { imageRef } from '@quarry/content';
import { errorCode, trustHostAuthorities } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import type { TransferObserver } from '@quarry/swarm';
import type { DaemonSwarm } from '../cluster/daemon-swarm.ts';
import { findMember } from '../cluster/member-names.ts';
import type { MemberViews } from '../cluster/member-views.ts';
import type { Config } from '../config/config.ts';
import * as api from '../control/control-api.ts';
import { routeOf, textOf } from '../control/control-call.ts';
import type { ControlRoute } from '../control/control-call.ts';
import { DaemonError } from '../daemon-error.ts';
import type { FetchLog } from '../fetch-log.ts';
import { matchImages } from '../images/image-names.ts';
import type { ImageLabels } from '../images/image-names.ts';
import { bytesBySource, fits, isObject, listOf } from '../json.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { version } from '../version.ts';
import { explainFetch, explanationWithHosts, summarizeFetch, summaryWithHosts } from './explain-fetch.ts';
import type { FetchPlace } from './explain-fetch.ts';
import { createFetchRecorder } from './fetch-recorder.ts';
import { openFetchRecords } from './record-file.ts';
import type { TraceExport } from './trace-export.ts';
import type { Shape } from '../json.ts';

/** The ended fetches of this node, with the reason for their duration. */
export interface FetchHistory extends FetchLog {
  readonly observe: TransferObserver;
  /** Latest first. */
  list(): readonly FetchSummary[];
  /** Finds a fetch by id, or the latest fetch of an image. */
  find(fetchOrImage: string): FetchExplanation | undefined;
}

export async function openFetchHistory(
  deps: {
    readonly clock: Clock;
    readonly logger: Logger;
    readonly self: { readonly peer: string; readonly zone: string };
  },
  options: {
    readonly directory: string;
    readonly linkBytesPerSecond: number | undefined;
    readonly traces: TraceExport | undefined;
  },
  lifecycle: Lifecycle,
): Promise<FetchHistory> {
  const place: FetchPlace = { node: deps.self.peer, zone: deps.self.zone };
  const records = await openFetchRecords(deps, join(options.directory, 'fetches.jsonl'));
  lifecycle.onClose('the list of downloads', () => records.close());
  const { linkBytesPerSecond } = options;
  const recorder = createFetchRecorder({ clock: deps.clock, linkBytesPerSecond }, (record, { traceparent }) => {
    records.add(record);
    options.traces?.add(record, traceparent);
  });
  return {
    ...recorder,
    list: () => records.list().map((record) => summarizeFetch(record, place)),
    find(what) {
      const record = records.find(what) ?? records.list().find(({ image }) => image === what);
      return record && explainFetch(record, place);
    },
  };
}

/** Serves the fetches of this node, and those of other nodes that trust it. */
export function fetchRoutes({
  history,
  labels,
  memberViews,
  self,
  swarm,
  network,
  hostNames,
}: {
  readonly history: FetchHistory;
  readonly labels: ImageLabels;
  readonly memberViews: MemberViews;
  readonly self: { readonly peer: string; readonly zone: string; readonly host: string };
  readonly swarm: Pick<DaemonSwarm, 'members' | 'askView'>;
  readonly network: { addresses(): readonly string[] };
  readonly hostNames: () => ReadonlyMap<string, string>;
}): readonly ControlRoute[] {
  /** `what`: id of a download, or an image by its name, id or the first characters of the id. */
  const find = (what: string): FetchExplanation | undefined => {
    const known = history.list().map((fetch) => ({ ...fetch, name: labels.of(imageRef(fetch.image)).name }));
    const [named] = matchImages(what, known);
    return history.find(what) ?? (named && history.find(named.fetch));
  };
  memberViews.provide('fetches', (query) => {
    const most = isObject(query) ? query.most : undefined;
    return typeof most === 'number' ? notableFetches(history.list(), most) : history.list();
  });
  memberViews.provide('fetch', (query) => {
    const what = isObject(query) ? query.fetch : undefined;
    return typeof what === 'string' ? find(what) : undefined;
  });
  const ask = async (
    peer: string,
    view: 'fetches' | 'fetch',
    query: unknown,
    signal: AbortSignal,
  ): Promise<unknown> => {
    try {
      return await swarm.askView(peer, view, query, { signal });
    } catch (cause) {
      if (errorCode(cause) !== 'SWARM_REFUSED') throw cause;
      throw new DaemonError(
        'DAEMON_READ_REFUSED',
        `${peer} does not show ${view === 'fetch' ? 'this download' : 'its downloads'} to this host. It only answers hosts in its trust.publishers. Run the command there, or on a seeder`,
        { cause, details: { peer, view } },
      );
    }
  };
  /** The peer id of the node that the caller named. Undefined: this one. */
  const hostOf = ({ host }: { readonly host?: unknown }): string | undefined => {
    const peer =
      typeof host !== 'string' || host === ''
        ? self.peer
        : findMember(host, [{ ...self, addresses: network.addresses() }, ...swarm.members()]);
    return peer === self.peer ? undefined : peer;
  };
  return [
    routeOf(api.listFetches, async ({ args, signal }) => {
      const peer = hostOf(args);
      const fetches = peer === undefined ? history.list() : parseRemoteFetches(await ask(peer, 'fetches', {}, signal));
      const names = hostNames();
      return fetches.map((fetch) => summaryWithHosts(fetch, names));
    }),
    routeOf(api.explainFetch, async ({ args, signal }) => {
      const fetch = textOf(args, 'rest');
      const peer = hostOf(args);
      const found = peer === undefined ? find(fetch) : parseRemoteFetch(await ask(peer, 'fetch', { fetch }, signal));
      if (found) return explanationWithHosts(found, hostNames());
      throw new DaemonError(
        'DAEMON_IMAGE_NOT_FOUND',
        `this host has no record of a download ${JSON.stringify(fetch)}. "quarry explain" lists recent downloads`,
        { details: { fetch } },
      );
    }),
  ];
}

const WARN_EVERY_MS = 5 * 60_000;
/** A slow collector must not delay the end of a daemon for longer. */
const CLOSE_WITHIN_MS = 1000;

/** Undefined without a collector. Then nothing of OpenTelemetry is loaded. */
export async function openTraceExport(
  { tracing }: Config,
  {
    clock,
    logger,
    metrics,
    self,
  }: {
    readonly clock: Clock;
    readonly logger: Logger;
    readonly metrics: Metrics;
    readonly self: { readonly peer: string; readonly role: string; readonly zone: string };
  },
  lifecycle: Lifecycle,
): Promise<TraceExport | undefined> {
  if (tracing.endpoint === '') return undefined;
  const { createTraceExport } = await import('./trace-export.ts');
  if (tracing.endpoint.startsWith('https:')) trustHostAuthorities();
  let warnedMs = -Infinity;
  const traces = createTraceExport({
    ...tracing,
    resource: {
      'service.name': 'quarry',
      'service.version': version,
      'service.instance.id': self.peer,
      'quarry.role': self.role,
      'quarry.zone': self.zone,
    },
    onLost(count, error) {
      metrics.count('quarry_trace_spans_lost_total', count);
      if (clock.now() - warnedMs < WARN_EVERY_MS) return;
      warnedMs = clock.now();
      const collector = URL.parse(tracing.endpoint)?.host;
      logger.warn('the trace collector does not accept data', { collector, error: error?.message });
    },
  });
  lifecycle.onClose('traces', () => Promise.race([traces.close().catch(() => {}), clock.sleep(CLOSE_WITHIN_MS)]));
  return traces;
}

/**
 * Checks the list of downloads that another node sent, because it is shown to users.
 * @throws DaemonError DAEMON_BAD_REQUEST
 */
export function parseRemoteFetches(value: unknown): readonly FetchSummary[] {
  if (!Array.isArray(value)) throw invalidAnswer();
  return value
    .slice(0, 1000)
    .map(clean)
    .filter((one) => fits<FetchSummary>(one, summary));
}

/** @throws DaemonError DAEMON_BAD_REQUEST */
export function parseRemoteFetch(value: unknown): FetchExplanation {
  const answer = clean(value);
  if (fits<FetchExplanation>(answer, explanation)) return answer;
  throw invalidAnswer();
}

const summary = {
  fetch: 'string',
  image: 'string',
  node: 'string',
  zone: 'string',
  via: 'string',
  beganAtMs: 'number',
  durationMs: 'number',
  isOk: 'boolean',
  imageBytes: 'number',
  cause: 'string',
  bytesBySource,
} as const;
const explanation: Shape = {
  ...summary,
  words: listOf('string'),
  waits: listOf({ cause: 'string', ms: 'number' }),
  timeline: listOf({ fromMs: 'number', toMs: 'number', what: 'string', bytes: 'number' }),
};

/** A terminal obeys control characters. */
function clean(value: unknown): unknown {
  if (typeof value === 'string') return value.replaceAll(/\p{Cc}/gu, ' ').slice(0, 4096);
  if (Array.isArray(value)) return value.map(clean);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, clean(one)]));
}

function invalidAnswer(): DaemonError {
  return new DaemonError(
    'DAEMON_BAD_REQUEST',
    'cannot read the list of downloads of the other host. Install the same version of Quarry on both hosts',
  );
}

/** Selects `most` downloads, latest first: a third are the last failures, a third the slowest, the rest the latest. */
export function notableFetches<T extends FetchSummary>(fetches: readonly T[], most: number): readonly T[] {
  const newest = fetches.toSorted((a, b) => endOf(b) - endOf(a));
  if (newest.length <= most) return newest;
  const third = Math.floor(most / 3);
  const picked = new Set([
    ...newest.filter(({ isOk }) => !isOk).slice(0, third),
    ...newest.toSorted((a, b) => b.durationMs - a.durationMs).slice(0, third),
  ]);
  for (const fetch of newest) {
    if (picked.size >= most) break;
    picked.add(fetch);
  }
  return newest.filter((fetch) => picked.has(fetch));
}

function endOf({ beganAtMs, durationMs }: FetchSummary): number {
  return beganAtMs + durationMs;
}
