/** Exports recorded downloads as OpenTelemetry traces. Loaded only if `tracing.endpoint` is set. */
import { urlToHttpOptions } from 'node:url';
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
import type { DownloadRecord } from '@quarry/download/records';
import { createLookup, secureContextOf, systemClock } from '@quarry/runtime';

export interface TraceExport {
  /**
   * Exports one trace: a span for the download, and below it one for each of its parts, named by the cause that took
   * most of the time. With `traceparent` (W3C Trace Context) it continues the trace of the caller.
   */
  add(record: DownloadRecord, traceparent: string | undefined): void;
  /** Sends what is left. */
  close(): Promise<void>;
}

interface TraceExportOptions {
  /** OTLP over HTTP: `http://collector:4318/v1/traces`. */
  readonly endpoint: string;
  /** Part of the downloads that are traced, 0 to 1. For a caller with a trace of its own, that trace decides. */
  readonly ratio: number;
  readonly resource: Readonly<Record<string, string>>;
  /** Called for each batch that the collector did not accept. */
  readonly onLost: (spans: number, error: Error | undefined) => void;
}

const SEND_WITHIN_MS = 3000;
const SEND_EVERY_MS = 2000;

export function createTraceExport({ endpoint, ratio, resource, onLost }: TraceExportOptions): TraceExport {
  const url = URL.parse(endpoint); // the exporter reports an invalid one
  // While a name server hangs, each batch would start another lookup, and those of Glance would wait behind them.
  const lookup = url ? createLookup(systemClock, urlToHttpOptions(url).hostname ?? '') : undefined;
  const tls = url?.protocol === 'https:' && { secureContext: secureContextOf({}) };
  // The exporter's own timeout only begins when it is connected.
  const httpAgentOptions = { keepAlive: true, lookup, timeout: SEND_WITHIN_MS, ...tls };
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
    add(record, traceparent) {
      const { image, via, beganAtMs, durationMs, error, bytesBySource, parts } = record;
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

/** The exporter, with the losses that the SDK does not report. */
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
