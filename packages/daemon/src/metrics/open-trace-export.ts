import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import type { Config } from '../config/config.ts';
import { version } from '../version.ts';
import type { Metrics } from './metrics.ts';
import type { TraceExport } from './trace-export.ts';

const WARN_EVERY_MS = 5 * 60_000;
/** The longest that a slow collector can delay daemon shutdown. */
const CLOSE_WITHIN_MS = 1000;

/** Returns undefined if no collector is configured, in which case OpenTelemetry is not loaded at all. */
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
      logger.warn('the trace collector is not accepting data', { collector, error: error?.message });
    },
  });
  const logLoss = (error: unknown): void => logger.debug('cannot flush the remaining traces', { error });
  lifecycle.onClose('traces', () => Promise.race([traces.close().catch(logLoss), clock.sleep(CLOSE_WITHIN_MS)]));
  return traces;
}
