import { pipeline, Readable, Transform } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { errorCode, messageOf, recycleBlock, unlessAborted, untilAborted } from '@quarry/runtime';
import { downloadKey, hasBody, writeHeadOf, type Exchange, type HandlerDeps } from './exchange.ts';
import { writeBody, type BodyListener } from './ranges/write-body.ts';
import { GatewayError } from './gateway-error.ts';
import { boundImage, showImage, type GlanceMetadata } from './glance/image-metadata.ts';
import { readBody, type GlanceDeps } from './glance/upstream.ts';
import type { UpstreamResponse } from './glance/upstream-messages.ts';
import { endToEndHeaders, findHeader } from './headers.ts';
import type { GlanceImage } from './ports.ts';

/** The largest JSON body that is buffered, so that its request can be repeated. */
const MAX_REPEATED_BYTES = 2 ** 20;

/** Forwards a request to Glance and relays the response to the client. */
export async function forward(deps: HandlerDeps, exchange: Exchange): Promise<void> {
  const answer = await requestFromGlance(deps, exchange);
  await relayResponse(deps, exchange, await withLinksToClient(deps, exchange, answer));
}

/**
 * Sends the client's request to Glance unchanged, except that image metadata and image data are always requested
 * uncompressed, because the gateway has to read them. Rejects with the same errors as `Upstream.request`.
 */
export async function requestFromGlance(
  deps: GlanceDeps,
  exchange: Exchange,
  { dataBytes }: { readonly dataBytes?: number | undefined } = {},
): Promise<UpstreamResponse> {
  const { request, response, route, signal } = exchange;
  const isRead = route.kind === 'show' || route.kind === 'file-get';
  const forwarded = {
    method: request.method ?? 'GET',
    path: request.url ?? '/',
    rawHeaders: isRead
      ? [...endToEndHeaders(request.rawHeaders, ['accept-encoding']), 'Accept-Encoding', 'identity']
      : request.rawHeaders,
    signal,
    onContinue: () => response.writeContinue(),
    data: route.kind === 'file-get' ? { bytes: dataBytes } : undefined,
  };
  if (hasBody(request)) {
    if (!hasRepeatableBody(exchange)) return await deps.upstream.request({ ...forwarded, body: request });
    const json = await unlessAborted(buffer(request), { signal });
    return await sendForClient(deps, exchange, () =>
      deps.upstream.request({ ...forwarded, body: Readable.from([json]) }),
    );
  }
  return await sendForClient(deps, exchange, () => deps.upstream.request(forwarded));
}

/** Whether this is one of Nova's small JSON requests, which create an image or update its metadata. */
function hasRepeatableBody(exchange: Exchange): boolean {
  const { 'content-length': length, 'content-type': type = '', expect } = exchange.request.headers;
  const isNova = downloadKey(exchange) !== undefined;
  return isNova && type.includes('json') && Number(length) <= MAX_REPEATED_BYTES && expect === undefined;
}

/**
 * Sends the client's request, or one that replaces it. For Nova, this waits for a rate limit (see `Throttle.required`).
 * Other clients receive the 429.
 */
export function sendForClient(
  { throttle }: GlanceDeps,
  exchange: Exchange,
  send: () => Promise<UpstreamResponse>,
  canRepeat?: () => boolean,
): Promise<UpstreamResponse> {
  const { request, signal } = exchange;
  if (downloadKey(exchange) === undefined) return send();
  return throttle.required({ path: request.url ?? '/', rawHeaders: request.rawHeaders, signal }, send, canRepeat);
}

/** Relays a Glance response to the client. If this function rejects, the caller must abort the connection. */
export async function relayResponse(
  { clock, tuning, images }: GlanceDeps & Pick<HandlerDeps, 'images'>,
  exchange: Exchange,
  answer: UpstreamResponse,
  listener?: Omit<BodyListener, 'onDone'>,
): Promise<void> {
  // Only a successful /v2/ request proves that the token is valid. Paths such as /healthcheck need no token.
  if (answer.status < 300 && exchange.request.url?.startsWith('/v2/')) exchange.accept();
  writeHeadOf(exchange.response, answer);
  // If this body times out, no other source can resume it. Use `idleTimeoutMs`, which is longer than `stallMs`, to
  // tolerate a temporarily slow Glance store.
  const body = readBody(answer, clock, tuning.idleTimeoutMs);
  // Glance also serves image data on path variants that the router does not match, so check the content type too.
  const isImage = exchange.route.kind === 'file-get' || answer.header('content-type') === 'application/octet-stream';
  const isData = isImage && (answer.status === 200 || answer.status === 206) && exchange.request.method === 'GET';
  await writeBody(exchange, isData ? images.limit(body, exchange) : body, { ...listener, onDone: recycleBlock });
}

/**
 * Rewrites the links that Glance puts in its API version list and in `Location`, so that they point to the address that
 * the client used. Otherwise a client that followed them would bypass the gateway. A redirect to the same path over
 * HTTPS is left unchanged, because rewriting it would create a redirect loop.
 */
export async function withLinksToClient(
  deps: GlanceDeps,
  { request }: Pick<Exchange, 'request'>,
  answer: UpstreamResponse,
): Promise<UpstreamResponse> {
  const { host } = request.headers;
  if (host === undefined || answer.header('content-encoding') !== undefined) return answer;
  const changed = (text: string): string => {
    const glance = deps.upstream.url.replace(/^https?:\/\//, '').replace(/[.*+?^${}()|[\]\\]/g, '\\$&');
    return text.replaceAll(new RegExp(`https?://${glance}(?=/)`, 'gi'), () => `http://${host}`);
  };
  const location = changed(answer.header('location') ?? '');
  if (location !== '' && location !== `http://${host}${request.url}`) return withHeaders(answer, { location });
  const isVersions = answer.status === 300 || /^\/versions\/?$/.test(request.url ?? '');
  if (!isVersions || request.method !== 'GET') return answer;
  const body = await deps.upstream.readResponse(answer);
  const bytes = Buffer.from(changed(body.toString('latin1')), 'latin1');
  return { ...withHeaders(answer, { 'content-length': `${bytes.length}` }), body: Readable.from([bytes]) };
}

/**
 * Restores and enforces a `Content-Length` that a proxy has removed. Without it, a truncated body can look complete.
 */
export function withLength(answer: UpstreamResponse, length: number | undefined): UpstreamResponse {
  if (length === undefined || answer.header('content-length') !== undefined) return answer;
  let missingBytes = length;
  const wrong = (): Error =>
    new GatewayError('GATEWAY_GLANCE_TRUNCATED', `Glance did not send exactly ${length} bytes`);
  const counted = new Transform({
    transform(block: Buffer, _, done) {
      missingBytes -= block.length;
      done(missingBytes < 0 ? wrong() : null, block);
    },
    flush: (done) => done(missingBytes > 0 ? wrong() : null),
  });
  const body = pipeline(answer.body, counted, () => {}); // errors reach the body's reader
  return withHeaders({ ...answer, body, rawHeaders: [...answer.rawHeaders, 'Content-Length', `${length}`] }, {});
}

/** Returns a copy of the response with new values for existing headers. The keys of `values` must be lowercase. */
export function withHeaders(answer: UpstreamResponse, values: Readonly<Record<string, string>>): UpstreamResponse {
  const rawHeaders = answer.rawHeaders.map((text, i) =>
    i % 2 === 0 ? text : (values[(answer.rawHeaders[i - 1] as string).toLowerCase()] ?? text),
  );
  return { ...answer, rawHeaders, header: (name) => findHeader(rawHeaders, name) };
}

/**
 * Handles `DELETE /v2/images/{id}`, which Nova sends for a snapshot after an unshelve. The image is removed from the
 * whole cluster only if Glance confirms the deletion. Any other response changes nothing, because Glance also returns
 * 404 for an existing image that the user cannot access.
 */
export async function forwardDeletion(deps: HandlerDeps, exchange: Exchange): Promise<void> {
  const findImage = (metadata: GlanceMetadata | undefined): GlanceImage | undefined => metadata && boundImage(metadata);
  // An image's size and hash are immutable, so metadata of any age is good enough. It has to be obtained first, because
  // Glance cannot return it after the deletion.
  const image =
    findImage(deps.recentMetadata.take(exchange, Infinity)) ?? findImage(await tryShowImage(deps, exchange));
  const answer = await requestFromGlance(deps, exchange);
  if (answer.status === 204 && exchange.route.image) {
    deps.recentMetadata.noteDeletion(exchange.route.image);
    deps.baseImages.note(exchange.route.image, undefined);
  }
  const forgotten = answer.status === 204 && image ? forget(deps, image) : undefined;
  await relayResponse(deps, exchange, answer);
  await Promise.race([forgotten, untilAborted(exchange.signal)]); // do not outlast the shutdown grace period
}

/**
 * Removes the image from the cluster and never rejects. If the removal fails, the deletion is detected the next time
 * the image is used, or the image expires.
 */
async function forget({ images, logger }: HandlerDeps, image: GlanceImage): Promise<void> {
  try {
    await images.forget(image);
  } catch (error) {
    const message = messageOf(error);
    logger.warn('failed to remove a deleted image from the cluster', {
      image: image.ref,
      code: errorCode(error),
      message,
    });
  }
}

/**
 * Fetches image metadata from Glance with the caller's headers before an upload or deletion. Returns undefined if
 * Glance denies the lookup or fails, because the client's request is forwarded either way and Glance decides its
 * outcome. Rejects only if the exchange is aborted.
 */
export async function tryShowImage(deps: HandlerDeps, exchange: Exchange): Promise<GlanceMetadata | undefined> {
  const { logger } = deps;
  const { signal, route, request } = exchange;
  const ref = route.image;
  if (ref === undefined) return undefined;
  try {
    return (await showImage(deps, ref, request.rawHeaders, { signal })).metadata;
  } catch (error) {
    signal.throwIfAborted();
    const message = messageOf(error);
    logger.info('failed to fetch image metadata from Glance', {
      image: ref,
      method: request.method,
      code: errorCode(error),
      message,
    });
    return undefined;
  }
}
