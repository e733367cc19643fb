/** The control routes behind `quarry fetch`. See `startFetch`. */
import type { ImageRef } from '@quarry/content';
import type { Downloads } from '@quarry/download/history';
import { codesOf, messageOf, type Abortable } from '@quarry/runtime';
import type { ServedImage } from '../../common/call-types.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { endFetch, nextFetchBatch, openFetchChannel, readFetch, startFetch } from '../../control/control-api.ts';
import { routeOf, textOf, type ControlRoute, type WorkOptions } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import { waitForFirstPeer, withMissingPeers } from './open-fetch.ts';
import { RunningFetch, type RunningFetchDeps } from './running-fetch.ts';

export interface FetchRoutesDeps extends RunningFetchDeps {
  readonly downloads: Downloads;
  /** Resolves the user's input to an image ID. */
  readonly findImage: (text: string, options: Abortable) => Promise<ImageRef>;
  readonly nameOf: (image: ImageRef) => string;
  readonly isDraining: () => boolean;
  readonly stayWithinBudget: () => Promise<void>;
}

export function fetchRoutes(deps: FetchRoutesDeps): readonly ControlRoute[] {
  const running = new Map<string, RunningFetch>();
  const findRunning = (id: string): RunningFetch => {
    const fetch = running.get(id);
    if (!fetch) throw new ControlError('CONTROL_BAD_REQUEST', 'no active download has this ID');
    return fetch;
  };
  return [
    routeOf(startFetch, async ({ args, ...options }) => {
      const id = textOf(args, 'id');
      const image = textOf(args, 'image');
      if (!/^[0-9a-z]{1,64}$/.test(id) || running.has(id))
        throw new ControlError(
          'CONTROL_BAD_REQUEST',
          '"id" must be unique and contain only digits and lowercase letters',
        );
      if (deps.isDraining())
        throw new DaemonError(
          'DAEMON_DRAINING',
          'this host is draining and does not accept new images. To cancel the drain, run "quarry undrain"',
        );
      const fetch = new RunningFetch(deps);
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
    {
      ...openFetchChannel,
      handle: ({ rest }) => ({ kind: 'ranges', serve: (exchange) => findRunning(rest).serveChannel(exchange) }),
    },
    routeOf(nextFetchBatch, ({ args }) => findRunning(textOf(args, 'id')).nextBatch()),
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
  const { clock, downloads } = deps;
  const { signal } = options;
  const beganMs = clock.now();
  options.onProgress?.({ step: 'finding', image: text, doneBytes: 0, totalBytes: undefined });
  await waitForFirstPeer(deps, { signal });
  const image = await deps.findImage(text, { signal });
  const foundMs = clock.now();
  const download = downloads.begin({ image, via: 'file', beganMs });
  try {
    const { readerMs, nameConflicts, ...result } = await fetch.run(image, download, options);
    const { bytesBySource } = download.end({ result: 'ok', readerMs });
    // Data from the origin is never compressed.
    const wireBytesBySource = { ...result.wireBytesBySource, origin: bytesBySource.origin };
    const counts = { bytesBySource, wireBytesBySource, fetchMs: clock.now() - foundMs };
    const served = { image, name: deps.nameOf(image), ...result, ...counts };
    deps.logger.info('image downloaded', served);
    return nameConflicts > 0 ? { ...served, nameConflicts } : served;
  } catch (cause) {
    const error: unknown = signal.aborted ? signal.reason : withMissingPeers(deps, image, cause);
    const result = signal.aborted ? 'cancelled' : 'failed';
    download.end({ result, reason: codesOf(error)[0], message: messageOf(error) });
    throw error;
  }
}
