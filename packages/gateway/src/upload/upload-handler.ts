/**
 * Handles `PUT /v2/images/{id}/file`, the upload in a shelve. The data is sent to Glance and also chunked into this
 * host's cache, so that a later unshelve does not have to read from the Glance store. Glance alone determines the
 * response. If the ingest fails or stalls, the upload continues without it.
 */
import { errorCode, isCodedError } from '@quarry/runtime';
import { writeHeadOf } from '../exchange.ts';
import { sendError } from '../ranges/write-body.ts';
import type { Exchange, Handler, HandlerDeps } from '../exchange.ts';
import { tryShowImage } from '../forward.ts';
import { GatewayError } from '../gateway-error.ts';
import { findAllowedImage, type GlanceMetadata } from '../glance/image-metadata.ts';
import type { Uploader } from '../ports.ts';
import { createClientBody, peekBody, type ClientBody } from './client-body.ts';
import { streamUpload, type PutResponse } from './put-image.ts';
import { startSeeding, type Seeding, type SeedingEnd } from './seeding.ts';
import { notShared, watchStoredMetadata } from './stored-metadata.ts';
import { uploadResponseStatus } from './upload-response-status.ts';
import { findRetryReason, HEAD_BYTES, isFromService, mayBeSnapshot } from './upload-permits.ts';
import type { UploadHistory, UploadPermits } from './upload-permits.ts';

const NOT_SEEDED: SeedingEnd = { isSeeded: false, reason: undefined };
/**
 * Maximum age of remembered metadata that an upload can reuse. Nova starts its upload as soon as it has the metadata.
 */
const MAX_METADATA_AGE_MS = 60_000;

export function createUploadHandler(deps: HandlerDeps, permits: UploadPermits): Handler {
  const { images, clock, tuning, logger, observer, recentMetadata } = deps;

  return async (exchange) => {
    const { route, request, response } = exchange;
    const ref = route.image;
    if (ref === undefined) throw new TypeError('the upload route has no image ID');
    const client = createClientBody(request, response, { clock }, { idleMs: tuning.clientIdleMs });
    let seeding: Seeding | undefined;
    const onDeleted = (): void => seeding?.refuse(notShared(ref, 'it was deleted'));
    const awaitPublication = async (): Promise<void> => {
      if (seeding && client.readBytes - seeding.readBytes() <= tuning.publishBytes) await published(deps, seeding);
    };
    const recent = recentMetadata.take(exchange, MAX_METADATA_AGE_MS);
    const isNovaSnapshot = recent?.instance !== undefined;
    using stored = watchStoredMetadata(deps, exchange, { ref, isNovaSnapshot, onShown: awaitPublication, onDeleted });
    let failure: unknown;
    let metadata = recent;
    const history = permits.take(exchange);
    try {
      metadata ??= await tryShowImage(deps, exchange);
      if (metadata) exchange.accept();
      if (mayBeSnapshot(exchange, metadata)) await requireFirstAttempt(exchange, client, history, metadata);
      const put = await streamUpload(deps, {
        exchange,
        client,
        metadata,
        seed(image, read) {
          seeding = startSeeding({ images, logger, stored, uploader: uploaderOf(deps, exchange) }, image, read);
          return seeding;
        },
      });
      if (put.answer.status < 300) {
        if (seeding && metadata) images.noteCaller?.(metadata.ref, exchange.caller);
        seeding?.accept();
        recentMetadata.noteUpload(exchange);
        // Nova's snapshot is published during its next request, which provides the hash.
        if (!isNovaSnapshot) await awaitPublication();
      } else seeding?.refuse(uploadRejected(put.answer.status));
      respondWith(exchange, client, put);
    } catch (error) {
      failure = error;
      seeding?.refuse(error);
      sendFailure(exchange, client, error);
    }
    const { isSeeded, reason } = await finishUpload(deps, exchange, client, seeding);
    observer.uploaded({
      image: ref,
      status: response.headersSent ? response.statusCode : 0,
      receivedBytes: client.readBytes,
      seeded: isSeeded ? 'seeded' : 'not-seeded',
      reason: errorCode(failure) ?? reason,
      durationMs: clock.now() - exchange.startedAtMs,
      requestId: exchange.caller.headers['x-openstack-request-id'],
      metadata: metadata && { name: metadata.name, instance: metadata.instance, dedupScope: metadata.dedupScope },
    });
  };
}

function uploaderOf(deps: HandlerDeps, { caller, request }: Exchange): Omit<Uploader, 'overdue'> {
  return {
    caller,
    async findAllowed(ref, options) {
      const { image, isActive } = await findAllowedImage(deps, { ref, rawHeaders: request.rawHeaders }, options);
      // Glance lets an administrator download a deactivated image.
      if (!image || !isActive) return undefined;
      deps.images.noteCaller?.(ref, caller);
      return image;
    },
  };
}

/**
 * Rejects an upload that could be a retry.
 * @throws GatewayError GATEWAY_UPLOAD_PARTIAL if the body might be only the remainder of a file; the errors of
 *   `ClientBody.read`
 */
async function requireFirstAttempt(
  exchange: Exchange,
  client: ClientBody,
  history: UploadHistory,
  metadata: GlanceMetadata | undefined,
): Promise<void> {
  const { image } = exchange.route;
  const head = await peekBody(client, HEAD_BYTES, { signal: exchange.signal });
  const retryReason = findRetryReason({
    history,
    isFromService: isFromService(exchange),
    diskFormat: metadata?.diskFormat,
    head,
  });
  if (retryReason === undefined) return;
  const message = `Quarry did not send image ${image} to Glance, because the upload may be a retry with only the rest of the file: ${retryReason}. Repeat the shelve or snapshot`;
  throw new GatewayError('GATEWAY_UPLOAD_PARTIAL', message, { details: { image } });
}

function uploadRejected(status: number): GatewayError {
  return new GatewayError('GATEWAY_UPLOAD_REJECTED', `Glance rejected the upload (HTTP ${status})`, {
    details: { status },
  });
}

/**
 * Waits briefly for the ingest to finish, because another host might need the image as soon as Nova receives the
 * response.
 */
async function published({ clock, tuning }: HandlerDeps, seeding: Seeding): Promise<void> {
  const waited = new AbortController();
  // The sleep rejects only if the ingest finished first, so the rejection can be ignored.
  await Promise.race([seeding.ended, clock.sleep(tuning.publishMs, { signal: waited.signal }).catch(() => {})]);
  waited.abort();
}

function respondWith({ request, response }: Exchange, client: ClientBody, { answer, body }: PutResponse): void {
  if (response.destroyed) return;
  const canRenewToken = request.headers['x-service-token'] !== undefined;
  const status = uploadResponseStatus(answer.status, { hasBegun: client.hasBegun, canRenewToken });
  if (status === answer.status) {
    writeHeadOf(response, answer);
    response.end(body);
    return;
  }
  const statusText = `${answer.status} ${answer.statusMessage}`.trim();
  sendError(
    response,
    status,
    `Glance rejected this upload (HTTP ${statusText}). Quarry returns HTTP ${status} instead, because the client would otherwise retry and send only the rest of its file as the image.`,
  );
}

function sendFailure({ response, signal }: Exchange, client: ClientBody, error: unknown): void {
  if (response.headersSent || response.destroyed || errorCode(signal.reason) === 'GATEWAY_CLIENT_GONE') return;
  const message = isCodedError(error) ? error.message : 'Internal Quarry error on this host. Check the Quarry log';
  sendError(response, failureStatusOf(client, error), `The upload failed: ${message}`);
}

/**
 * Chooses the status for a failed upload, avoiding any that would make the client retry with a partly consumed file.
 * See `uploadResponseStatus`.
 */
function failureStatusOf(client: ClientBody, error: unknown): number {
  if (errorCode(error) === 'GATEWAY_STALLED') return 504;
  return !client.hasBegun && isCodedError(error) && error.canRetry ? 503 : 502;
}

/** Waits until the client's body has been drained, the response has been sent, and the ingest has finished. */
async function finishUpload(
  { clock, tuning }: HandlerDeps,
  { request, response, signal }: Exchange,
  client: ClientBody,
  seeding: Seeding | undefined,
): Promise<SeedingEnd> {
  // Let the client finish sending, because a connection reset would trigger a retry. During shutdown, this is limited
  // to `drainMs`.
  let cancel: (() => void) | undefined;
  const onClosing = (): void => {
    if (errorCode(signal.reason) === 'GATEWAY_CLIENT_GONE') return;
    cancel ??= clock.after(tuning.drainMs, () => request.socket.destroy());
    seeding?.refuse(signal.reason);
  };
  if (signal.aborted) onClosing();
  else signal.addEventListener('abort', onClosing, { once: true });
  const isDrained = client.isWhole || (await client.drain());
  if (!isDrained) request.socket.destroy();
  if (!response.destroyed && !response.writableFinished) {
    await new Promise<void>((resolve) => {
      response.once('finish', resolve);
      response.once('close', resolve);
    });
  }
  const end = seeding ? await seeding.ended : NOT_SEEDED;
  signal.removeEventListener('abort', onClosing);
  cancel?.();
  client.close();
  return end;
}
