import { pipeline, Readable, Transform } from 'node:stream';
import { errorCode, messageOf, untilAborted } from '@quarry/runtime';
import { hasBody, writeHeadOf, type Exchange, type HandlerDeps } from './exchange.ts';
import { writeBody, type BodyListener } from './ranges/write-body.ts';
import { GatewayError } from './gateway-error.ts';
import { boundImage, showImage, type GlanceMetadata } from './glance/image-metadata.ts';
import { readBody, type GlanceDeps } from './glance/upstream.ts';
import type { UpstreamAnswer } from './glance/upstream-messages.ts';
import { endToEndHeaders, findHeader } from './headers.ts';
import type { GlanceImage } from './ports.ts';

/** Passes a request on to Glance, and its answer back. */
export async function forward(deps: HandlerDeps, exchange: Exchange): Promise<void> {
  const answer = await requestFromGlance(deps, exchange);
  await relayAnswer(deps, exchange, await withLinksToClient(deps, exchange, answer));
}

/**
 * Sends the client's request, as it is, to Glance. Only the record and the data of an image are always requested without
 * compression, because the gateway reads them. Rejects as `Upstream.request` does.
 */
export function requestFromGlance(
  { upstream }: GlanceDeps,
  exchange: Exchange,
  isData = false,
): Promise<UpstreamAnswer> {
  const { request, response, route, signal } = exchange;
  const isRead = route.kind === 'show' || route.kind === 'file-get';
  return upstream.request({
    method: request.method ?? 'GET',
    path: request.url ?? '/',
    rawHeaders: isRead
      ? [...endToEndHeaders(request.rawHeaders, ['accept-encoding']), 'Accept-Encoding', 'identity']
      : request.rawHeaders,
    body: hasBody(request) ? request : undefined,
    signal,
    onContinue: () => response.writeContinue(),
    isData,
  });
}

/** Sends an answer of Glance to the client. If it rejects, the connection must be aborted. */
export async function relayAnswer(
  { clock, tuning, images }: GlanceDeps & Pick<HandlerDeps, 'images'>,
  exchange: Exchange,
  answer: UpstreamAnswer,
  listener?: BodyListener,
): Promise<void> {
  // Glance answers other paths, such as /healthcheck, without a token.
  if (answer.status < 300 && exchange.request.url?.startsWith('/v2/')) exchange.accept();
  writeHeadOf(exchange.response, answer);
  // No other source can continue this body, so a store that is slow for a while gets more time than `stallMs`.
  const body = readBody(answer, clock, tuning.idleTimeoutMs);
  // Glance also accepts spellings of a path that have no route here, so the type of the answer counts too.
  const isImage = exchange.route.kind === 'file-get' || answer.header('content-type') === 'application/octet-stream';
  const isData = isImage && (answer.status === 200 || answer.status === 206) && exchange.request.method === 'GET';
  await writeBody(exchange, isData ? images.limit(body, exchange) : body, listener);
}

/**
 * Glance puts its own address into the list of its API versions, and into `Location`. A client that follows such a link
 * would leave the gateway, so the links are changed to the address that the client used. A redirect to the same path
 * over HTTPS stays as it is: changed, it would lead in a circle.
 */
export async function withLinksToClient(
  deps: GlanceDeps,
  { request }: Pick<Exchange, 'request'>,
  answer: UpstreamAnswer,
): Promise<UpstreamAnswer> {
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
  const body = await deps.upstream.readAnswer(answer);
  const bytes = Buffer.from(changed(body.toString('latin1')), 'latin1');
  return { ...withHeaders(answer, { 'content-length': `${bytes.length}` }), body: Readable.from([bytes]) };
}

/** Adds the length that a proxy has removed. Without it, a body that breaks off can look complete. */
export function withLength(answer: UpstreamAnswer, length: number | undefined): UpstreamAnswer {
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
  const body = pipeline(answer.body, counted, () => {}); // the reader of the body gets each error
  return withHeaders({ ...answer, body, rawHeaders: [...answer.rawHeaders, 'Content-Length', `${length}`] }, {});
}

/** The same answer with other values for headers that it already has. Names are lower-case. */
export function withHeaders(answer: UpstreamAnswer, values: Readonly<Record<string, string>>): UpstreamAnswer {
  const rawHeaders = answer.rawHeaders.map((text, i) =>
    i % 2 === 0 ? text : (values[(answer.rawHeaders[i - 1] as string).toLowerCase()] ?? text),
  );
  return { ...answer, rawHeaders, header: (name) => findHeader(rawHeaders, name) };
}

/**
 * `DELETE /v2/images/{id}`: Nova deletes a snapshot after the unshelve. Glance decides. If it has deleted the image,
 * the whole cluster forgets it. Any other answer changes nothing: a user without access gets a 404 for an image that
 * exists.
 */
export async function forwardDeletion(deps: HandlerDeps, exchange: Exchange): Promise<void> {
  const findImage = (record: GlanceMetadata | undefined): GlanceImage | undefined => record && boundImage(record);
  // Size and hash never change, so a record of any age will do. Glance cannot send one after the deletion.
  const image = findImage(deps.records.take(exchange, Infinity)) ?? findImage(await tryShowImage(deps, exchange));
  const answer = await requestFromGlance(deps, exchange);
  if (answer.status === 204 && exchange.route.image) deps.records.noteDeletion(exchange.route.image);
  const forgotten = answer.status === 204 && image ? forget(deps, image) : undefined;
  await relayAnswer(deps, exchange, answer);
  await Promise.race([forgotten, untilAborted(exchange.signal)]); // a closing gateway waits only for its grace time
}

/** Never rejects. After a failure, the deletion is noticed at the next use of the image, or the image expires. */
async function forget({ images, logger }: HandlerDeps, image: GlanceImage): Promise<void> {
  try {
    await images.forget(image);
  } catch (error) {
    const message = messageOf(error);
    logger.warn('could not delete an image on all hosts', { image: image.ref, code: errorCode(error), message });
  }
}

/**
 * Asks Glance about an image before an upload or a deletion, with the caller's headers. Undefined if Glance refuses or
 * fails: the request itself is passed on in any case, and Glance decides. Rejects only if the exchange ends.
 */
export async function tryShowImage(deps: HandlerDeps, exchange: Exchange): Promise<GlanceMetadata | undefined> {
  const { logger } = deps;
  const { signal, route, request } = exchange;
  const ref = route.image;
  if (ref === undefined) return undefined;
  try {
    return (await showImage(deps, ref, request.rawHeaders, { signal })).record;
  } catch (error) {
    signal.throwIfAborted();
    const message = messageOf(error);
    logger.info('cannot get the metadata of an image from Glance', {
      image: ref,
      method: request.method,
      code: errorCode(error),
      message,
    });
    return undefined;
  }
}
