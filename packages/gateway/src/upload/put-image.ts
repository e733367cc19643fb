import { errorCode } from '@quarry/runtime';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { sendForClient } from '../forward.ts';
import { GatewayError } from '../gateway-error.ts';
import type { GlanceMetadata } from '../glance/image-metadata.ts';
import type { GlanceDeps } from '../glance/upstream.ts';
import type { UpstreamResponse } from '../glance/upstream-messages.ts';
import { endToEndHeaders } from '../headers.ts';
import type { ReadUpload } from '../ports.ts';
import { freeBuffer, Tee } from '../tee.ts';
import type { ClientBody } from './client-body.ts';
import type { Seeding } from './seeding.ts';

/** Starts ingesting an upload into the cache. */
type Seed = (metadata: GlanceMetadata, read: ReadUpload) => Seeding;

interface Upload {
  readonly exchange: Exchange;
  readonly client: ClientBody;
  /**
   * The image metadata before the upload. Undefined if Glance did not return it, in which case the image is not
   * ingested.
   */
  readonly metadata: GlanceMetadata | undefined;
  readonly seed: Seed;
}

/** Streams the client's data to Glance as it arrives, and tees it to the ingest. */
export async function streamUpload(
  deps: HandlerDeps,
  { exchange, client, metadata, seed }: Upload,
): Promise<PutResponse> {
  const { overflow, clock, tuning } = deps;
  if (client.isEmpty) return await putImage(deps, exchange, undefined);
  const teeOptions = {
    maxAheadBytes: tuning.teeBytes,
    stallMs: tuning.teeStallMs,
    minBytesPerSecond: tuning.teeMinBytesPerSecond,
    onDone: freeBuffer,
  };
  const tee = metadata && new Tee(client.read(), { spool: overflow, clock }, teeOptions);
  if (tee && metadata) {
    const seeding = seed(metadata, (pool) => tee.readSecond(pool));
    tee.onBlocked = () => seeding.hurry();
    tee.onStall = (reason) => seeding.refuse(reason);
    void seeding.ended.then(() => tee.close());
  }
  try {
    return await putUntilAdmitted(deps, exchange, {
      read: () => tee?.first ?? client.read(),
      stop: (reason) => client.stop(reason),
      onDone: tee?.done ?? freeBuffer,
    });
  } finally {
    tee?.drop(new GatewayError('GATEWAY_TEE_DROPPED', 'the upload has ended'));
  }
}

/** The source of an upload's data. */
interface UploadSource {
  /** Called for each buffer once it has been sent and the upload no longer needs it. */
  readonly onDone?: (bytes: Uint8Array) => void;
  /** Reads the data. Can be called only once. */
  read(): AsyncIterable<Uint8Array>;
  /** Makes a pending `read` reject with `reason`. */
  stop(reason: unknown): void;
}

/** Glance's response to an upload, with its complete body. */
export interface PutResponse {
  readonly answer: UpstreamResponse;
  readonly body: Buffer;
}

interface PutAttempt extends PutResponse {
  /** Whether a rate limit refused the upload before its source was read. The source is then still usable. */
  readonly canRepeat: boolean;
}

/** Uploads the data, and waits for a rate limit as long as none of the data has been read. */
async function putUntilAdmitted(deps: GlanceDeps, exchange: Exchange, source: UploadSource): Promise<PutResponse> {
  let last: PutAttempt | undefined;
  const send = async (): Promise<UpstreamResponse> => {
    last = await putImage(deps, exchange, source);
    return last.answer;
  };
  try {
    const answer = await sendForClient(deps, exchange, send, () => last?.canRepeat === true);
    return { answer, body: last?.body ?? Buffer.alloc(0) };
  } finally {
    if (last === undefined || last.canRepeat) source.stop(notAccepted());
  }
}

function notAccepted(): GatewayError {
  return new GatewayError('GATEWAY_UPLOAD_REJECTED', 'Glance did not accept the rest of the upload');
}

/**
 * Makes a single attempt to upload image data to Glance. Because Glance rejects most bad uploads based on their
 * headers, the source is not read until Glance sends `100 Continue` or `continueMs` elapses. If Glance responds before
 * the upload is complete, the source is stopped, unless the attempt can be repeated. `source` is undefined if the request has no body.
 * @throws GatewayError the errors of `Upstream.request` and `readResponse`; GATEWAY_BAD_RESPONSE if Glance reports
 *   success before it has received all data; any error from the source
 */
async function putImage(
  deps: GlanceDeps,
  exchange: Exchange,
  source: UploadSource | undefined,
  expects = true,
): Promise<PutAttempt> {
  const { upstream, clock, tuning } = deps;
  const { url: path = '', rawHeaders } = exchange.request;
  const ending = new AbortController();
  const { signal } = ending;
  const going = Promise.withResolvers<void>();
  going.promise.catch(() => {}); // an unhandled rejection would terminate the process
  const sent = Promise.withResolvers<void>();
  let wasRequested = false;
  let hasSent = false;
  let canRepeat = false;
  const go = (): void => {
    wasRequested = true;
    going.resolve();
  };
  const onSent = (): void => {
    hasSent = true;
    sent.resolve();
  };
  const bytes = async function* (from: UploadSource): AsyncGenerator<Uint8Array, void, undefined> {
    await going.promise;
    yield* from.read();
    onSent();
  };
  // If the client disconnects mid-upload, abort the upload so that Glance resets the image to `queued`. If all data has
  // already been sent, Glance accepts the image regardless, so keep waiting for its response.
  let cancelGrace: (() => void) | undefined;
  const onAbort = (): void => {
    const end = (): void => ending.abort(exchange.signal.reason);
    if (hasSent && errorCode(exchange.signal.reason) === 'GATEWAY_CLIENT_GONE')
      cancelGrace = clock.after(tuning.stallMs, end);
    else end();
  };
  if (exchange.signal.aborted) onAbort();
  else exchange.signal.addEventListener('abort', onAbort);
  const cancelWait = clock.after(expects ? tuning.continueMs : 0, go);
  try {
    const answer = await upstream.request({
      method: 'PUT',
      path,
      rawHeaders: [
        ...endToEndHeaders(rawHeaders, ['expect']),
        ...(source && expects ? ['Expect', '100-continue'] : []),
      ],
      body: source && bytes(source),
      onDone: source?.onDone,
      signal,
      onContinue: go,
    });
    // An HTTP/1.0 proxy in front of Glance can reject the `Expect` header, so retry without it.
    if (answer.status === 417 && source && expects && !wasRequested) {
      answer.body.destroy();
      going.reject(new GatewayError('GATEWAY_BAD_RESPONSE', 'Glance or a proxy does not support 100-continue'));
      return await putImage(deps, exchange, source, false);
    }
    const body = await upstream.readResponse(answer);
    // No `await` separates this from the `finally` block, after which the source cannot be requested any more.
    canRepeat = answer.status === 429 && !wasRequested;
    if (source && !hasSent && answer.status < 300) {
      // Glance's response can arrive just before the client's body signals its end, so wait briefly.
      await Promise.race([sent.promise, clock.sleep(tuning.continueMs, { signal })]);
      if (!hasSent)
        throw new GatewayError(
          'GATEWAY_BAD_RESPONSE',
          `Glance returned HTTP ${answer.status} before it had received the entire image`,
        );
    }
    return { answer, body, canRepeat };
  } finally {
    exchange.signal.removeEventListener('abort', onAbort);
    cancelGrace?.();
    cancelWait();
    if (!hasSent) {
      const reason = notAccepted();
      going.reject(reason);
      if (!canRepeat) source?.stop(reason);
      ending.abort(reason);
    }
  }
}
