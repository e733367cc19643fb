import { errorCode } from '@quarry/runtime';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { GatewayError } from '../gateway-error.ts';
import type { ImageRecord, ShownImage } from '../glance/image-record.ts';
import { createTee, freeBuffer } from '../tee.ts';
import type { ClientBody } from './client-body.ts';
import { putImage, type PutAnswer, type UploadSource } from './put-image.ts';
import type { Seeding } from './seeding.ts';

/** One upload, as both ways of passing it on see it. */
export interface Upload {
  readonly exchange: Exchange;
  readonly client: ClientBody;
  /** What Glance said of the image before; undefined where it did not say. */
  readonly shown: ShownImage | undefined;
  /** Asks Glance what the image is now, with the client's headers. */
  readonly show: (waiting: { readonly signal: AbortSignal }) => Promise<ShownImage>;
  /** Begins to seed the image from bytes that pass by. Not before the last one has ended. */
  readonly seed: (
    record: ImageRecord,
    bytes: AsyncIterable<Uint8Array>,
    onDone?: (bytes: Uint8Array) => void,
  ) => Seeding;
  /** Runs when the client has its answer and the seeding has ended. */
  readonly onEnd: (run: () => Promise<void>) => void;
}

/** Passes the data on as it comes. */
export async function streamUpload(deps: HandlerDeps, upload: Upload, source: UploadSource): Promise<PutAnswer> {
  const { exchange, client, shown, seed } = upload;
  const { overflow, load, numbers } = deps;
  const { request, signal } = exchange;
  const openFile = overflow && (() => overflow.create(undefined));
  const tee =
    shown?.record && !client.isEmpty
      ? createTee(source.read(), { openFile, load }, { maxAheadBytes: numbers.teeBytes, onDone: freeBuffer })
      : undefined;
  if (tee && shown?.record) void seed(shown.record, tee.second, tee.doneBySecond).ended.then(() => tee.close());
  const leaving = leavingSignal(deps, signal);
  try {
    return await putImage(deps, {
      path: request.url ?? '',
      rawHeaders: request.rawHeaders,
      source: client.isEmpty
        ? undefined
        : { read: () => tee?.first ?? source.read(), stop: (reason) => source.stop(reason) },
      onDone: tee?.doneByFirst ?? freeBuffer,
      signal: leaving.signal,
      onSent: () => leaving.stay(),
    });
  } finally {
    leaving.end();
    tee?.drop(new GatewayError('GATEWAY_TEE_DROPPED', 'the upload has ended'));
  }
}

/**
 * Ends the upload if the client leaves in the middle: Glance resets the image to queued. A client that leaves after
 * Glance has received everything does not end it, because Glance accepts the image in any case.
 */
export function leavingSignal(
  { clock, numbers }: Pick<HandlerDeps, 'clock' | 'numbers'>,
  signal: AbortSignal,
): { readonly signal: AbortSignal; stay(): void; end(): void } {
  const leaving = new AbortController();
  let mayLeave = false;
  let cancel: (() => void) | undefined;
  const onAbort = (): void => {
    if (mayLeave && errorCode(signal.reason) === 'GATEWAY_CLIENT_GONE') {
      // Glance has everything, and may still answer
      cancel = clock.after(numbers.stallMs, () => leaving.abort(signal.reason));
    } else leaving.abort(signal.reason);
  };
  if (signal.aborted) onAbort();
  else signal.addEventListener('abort', onAbort, { once: true });
  return {
    signal: leaving.signal,
    stay() {
      mayLeave = true;
    },
    end() {
      signal.removeEventListener('abort', onAbort);
      cancel?.();
    },
  };
}
