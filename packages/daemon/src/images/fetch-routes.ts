/** The control calls of `quarry fetch`: see `startFetch`. Each download is recorded for `explain` and the metrics. */
import type { ImageRef } from '@quarry/content';
import { codesOf, messageOf, type Abortable } from '@quarry/runtime';
import type { FetchCounts, ServedImage } from '../common/call-types.ts';
import { DaemonError } from '../common/daemon-error.ts';
import { endFetch, readFetch, startFetch } from '../control/control-api.ts';
import { routeOf, textOf, type ControlRoute, type WorkOptions } from '../control/control-call.ts';
import { ControlError } from '../control/control-error.ts';
import type { FetchLog } from '../fetch-records/fetch-recorder.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { explained } from './explained.ts';
import { meetPeer, withMissingPeers, type OpenFetchDeps } from './open-fetch.ts';
import { RunningFetch } from './running-fetch.ts';

export interface FetchRoutesDeps extends OpenFetchDeps {
  readonly metrics: Metrics;
  readonly fetchLog: FetchLog;
  readonly peerOfKey: (publicKey: Uint8Array) => string;
  /** Returns the id of the image that the user means. */
  readonly findImage: (text: string, options: Abortable) => Promise<ImageRef>;
  readonly nameOf: (image: ImageRef) => string;
  readonly isDraining: () => boolean;
  readonly stayWithinBudget: () => Promise<void>;
}

const via = 'file';

export function fetchRoutes(deps: FetchRoutesDeps): readonly ControlRoute[] {
  const running = new Map<string, RunningFetch>();
  const findRunning = (id: string): RunningFetch => {
    const fetch = running.get(id);
    if (!fetch) throw new ControlError('CONTROL_BAD_REQUEST', 'no running download has this id');
    return fetch;
  };
  return [
    routeOf(startFetch, async ({ args, ...options }) => {
      const id = textOf(args, 'id');
      const image = textOf(args, 'image');
      if (!/^[0-9a-z]{1,64}$/.test(id) || running.has(id))
        throw new ControlError('CONTROL_BAD_REQUEST', '"id" must be new, and consist of digits and small letters');
      if (deps.isDraining())
        throw new DaemonError('DAEMON_DRAINING', 'this host takes no new images. To change that, run "quarry undrain"');
      const fetch = new RunningFetch(deps, id);
      running.set(id, fetch);
      try {
        return await runRecorded(deps, fetch, image, options);
      } catch (error) {
        deps.logger.warn('download failed', { image, error });
        throw error;
      } finally {
        running.delete(id);
        await deps.stayWithinBudget();
      }
    }),
    {
      ...readFetch,
      handle: ({ rest }) => ({ kind: 'ranges', serve: (exchange) => findRunning(rest).serve(exchange) }),
    },
    routeOf(endFetch, ({ args }) => {
      const fetch = running.get(textOf(args, 'id'));
      if (args.code === undefined) return fetch?.finish();
      const details = { codes: [textOf(args, 'code')] };
      fetch?.stop(new ControlError('CONTROL_LOST', textOf(args, 'message'), { details }));
    }),
  ];
}

async function runRecorded(
  deps: FetchRoutesDeps,
  fetch: RunningFetch,
  text: string,
  options: WorkOptions,
): Promise<ServedImage> {
  const { clock, fetchLog, metrics } = deps;
  const { signal } = options;
  const startMs = clock.now();
  options.onProgress?.({ step: 'finding', image: text, doneBytes: 0, totalBytes: undefined });
  await meetPeer(deps, { signal });
  const image = await deps.findImage(text, { signal });
  const foundMs = clock.now();
  using _running = fetchLog.fetchBegan?.({ via });
  try {
    const { readerMs, rivals, ...result } = await fetch.run(image, options);
    const served = { image, name: deps.nameOf(image), ...result, fetchMs: clock.now() - foundMs };
    const { bytesBySource } = result;
    countEnd(metrics, 'ok', served.fetchMs);
    countBytes(metrics, result);
    fetchLog.fetchEnded({ image, via, durationMs: clock.now() - startMs, isOk: true, bytesBySource, readerMs });
    deps.logger.info('image downloaded', served);
    return rivals > 0 ? { ...served, rivals } : served;
  } catch (cause) {
    const error: unknown = signal.aborted
      ? signal.reason
      : explained(withMissingPeers(deps, image, cause), deps.peerOfKey);
    const durationMs = clock.now() - startMs;
    countEnd(metrics, signal.aborted ? 'cancelled' : 'failed', durationMs);
    fetchLog.fetchEnded({ image, via, durationMs, isOk: false, reason: codesOf(error)[0], message: messageOf(error) });
    throw error;
  }
}

function countEnd(metrics: Metrics, result: 'ok' | 'failed' | 'cancelled', durationMs: number): void {
  metrics.count('quarry_fetches_total', 1, { via, result });
  metrics.observe('quarry_fetch_seconds', durationMs / 1000, { via, result });
}

function countBytes(metrics: Metrics, { bytesBySource, badChunks }: FetchCounts): void {
  for (const [source, bytes] of Object.entries(bytesBySource))
    metrics.count('quarry_fetched_bytes_total', bytes, { source });
  metrics.count('quarry_bad_chunks_total', badChunks);
}
