import type { ServerResponse } from 'node:http';
import type { Clock } from '@quarry/runtime';

const CHECK_MS = 20_000;

interface DrainOptions {
  /** See `gatewayDefaults.stoppedReaderMs`. */
  readonly stoppedReaderMs: number;
  readonly onWaiting: ((requestCount: number) => void) | undefined;
}

/**
 * Watches the unfinished responses of a closing gateway until the result is disposed. A client that has stopped reading
 * is disconnected, because no other timeout would end its request.
 */
export function watchDrain(
  clock: Clock,
  responses: ReadonlySet<ServerResponse>,
  { stoppedReaderMs, onWaiting }: DrainOptions,
): Disposable {
  const progress = new WeakMap<ServerResponse, { readonly bytes: number; readonly atMs: number }>();
  const check = (): void => {
    for (const response of responses) {
      const bytes = response.socket?.bytesWritten ?? 0;
      const last = progress.get(response);
      if (last?.bytes !== bytes || response.writableLength === 0) progress.set(response, { bytes, atMs: clock.now() });
      else if (clock.now() - last.atMs >= stoppedReaderMs) response.destroy();
    }
    if (responses.size > 0) onWaiting?.(responses.size);
    cancel = clock.after(CHECK_MS, check);
  };
  let cancel = clock.after(CHECK_MS, check);
  return { [Symbol.dispose]: () => cancel() };
}
