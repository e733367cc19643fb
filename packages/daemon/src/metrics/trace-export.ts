/** Exports recorded downloads as OpenTelemetry traces. Loaded only if `tracing.endpoint` is set. */
import http from 'node:http';
import { callbackify } from 'node:util';
import { defaultTextMapGetter, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api';
import { W3CTraceContextPropagator } from '@opentelemetry/core';
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-http';
import { resourceFromAttributes } from '@opentelemetry/resources';
import {
  BatchSpanProcessor,
  ParentBasedSampler,
  TraceIdRatioBasedSampler,
  TracerProvider,
} from '@opentelemetry/sdk-trace';
import type { SpanExporter } from '@opentelemetry/sdk-trace';
import type { HistoryEntry } from '@quarry/download/history';
import { connectToServer } from '@quarry/runtime';

export interface TraceExport {
  /**
   * Exports one trace, with a root span for the download and a child span for each of its phases, named after the cause
   * that took most of the phase's time. If `traceparent` (W3C Trace Context) is given, the caller's trace is continued.
   */
  add(entry: HistoryEntry, traceparent: string | undefined): void;
  /** Flushes the remaining spans. */
  close(): Promise<void>;
}

interface TraceExportOptions {
  /** The OTLP over HTTP endpoint, such as `http://collector:4318/v1/traces`. */
  readonly endpoint: string;
  /**
   * The fraction of downloads to trace, from 0 to 1. If the caller has its own trace, its sampling decision is used.
   */
  readonly ratio: number;
  readonly resource: Readonly<Record<string, string>>;
  /** Called for each batch that the collector did not accept. */
  readonly onLost: (spans: number, error: Error | undefined) => void;
}

const SEND_WITHIN_MS = 3000;
const SEND_EVERY_MS = 2000;

/** Opens a new connection for each batch, so that no connection outlives its CA. */
function createAgent(url: URL): http.Agent {
  const agent = Object.assign(new http.Agent(), {
    protocol: url.protocol,
    defaultPort: url.protocol === 'https:' ? 443 : 80,
  });
  // The exporter's own timeout starts only once it is connected.
  const connect = callbackify(() => connectToServer({ url }, { timeoutMs: SEND_WITHIN_MS }));
  agent.createConnection = (_, done) => {
    if (done) connect(done);
    return undefined;
  };
  return agent;
}

export function createTraceExport({ endpoint, ratio, resource, onLost }: TraceExportOptions): TraceExport {
  const httpAgentOptions = (): http.Agent => createAgent(new URL(endpoint));
  const exporter = new OTLPTraceExporter({ url: endpoint, timeoutMillis: SEND_WITHIN_MS, httpAgentOptions });
  const provider = new TracerProvider({
    resource: resourceFromAttributes({ ...resource }),
    sampler: new ParentBasedSampler({ root: new TraceIdRatioBasedSampler(ratio) }),
    spanProcessors: [
      new BatchSpanProcessor({
        exporter: reportingLosses(exporter, onLost),
        scheduledDelayMillis: SEND_EVERY_MS,
        exportTimeoutMillis: SEND_WITHIN_MS,
      }),
    ],
  });
  const tracer = provider.getTracer('quarry');
  const propagator = new W3CTraceContextPropagator();
  return {
    add(entry, traceparent) {
      const { image, via, beganAtMs, durationMs, error, bytesBySource, parts } = entry;
      const bytes = Object.entries(bytesBySource).map(([source, sum]) => [`quarry.bytes.${source}`, sum] as const);
      const attributes = { 'quarry.image': image, 'quarry.via': via, ...Object.fromEntries(bytes) };
      const kind = via === 'gateway' ? SpanKind.SERVER : SpanKind.INTERNAL;
      const caller = propagator.extract(ROOT_CONTEXT, { traceparent }, defaultTextMapGetter);
      const root = tracer.startSpan('download', { kind, startTime: beganAtMs, attributes }, caller);
      const inside = trace.setSpan(caller, root);
      for (const part of parts)
        tracer
          .startSpan(
            part.cause,
            { startTime: beganAtMs + part.fromMs, attributes: { 'quarry.bytes': part.bytes } },
            inside,
          )
          .end(beganAtMs + part.toMs);
      if (error !== null) root.setStatus({ code: SpanStatusCode.ERROR, message: error });
      root.end(beganAtMs + durationMs);
    },
    close: () => provider.shutdown(),
  };
}

/** Wraps the exporter to report lost spans, which the SDK does not do. */
function reportingLosses(exporter: SpanExporter, onLost: TraceExportOptions['onLost']): SpanExporter {
  return {
    export(spans, done) {
      exporter.export(spans, (result) => {
        if (result.code !== 0) onLost(spans.length, result.error);
        done(result);
      });
    },
    shutdown: () => exporter.shutdown(),
  };
}
