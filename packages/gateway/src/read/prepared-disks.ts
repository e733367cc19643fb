/**
 * What the gateway does if this host prepares a base file or a disk. Nova's download has three requests:
 * 1. The metadata. Nova gets it without the hash, because glanceclient would compare the empty body with it.
 * 2. The data (serve-file.ts). The body is empty, and Nova's file is replaced with the raw form of the image.
 * 3. The metadata again. Nova compares its file with `disk_format`, so that is "raw" now.
 */
import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import type { ImageRef } from '@quarry/content';
import { unlessAborted, type Abortable } from '@quarry/runtime';
import { downloadKey, type Exchange, type HandlerDeps } from '../exchange.ts';
import { requestFromGlance, relayAnswer, withHeaders, withLinksToClient } from '../forward.ts';
import { GatewayError } from '../gateway-error.ts';
import { boundImage, findAllowedImage, parseMetadata, type GlanceMetadata } from '../glance/image-metadata.ts';
import { readBody } from '../glance/upstream.ts';
import type { UpstreamAnswer } from '../glance/upstream-messages.ts';
import type { GlanceImage, Preparation } from '../ports.ts';
import { downloadClientOf } from './download-client.ts';

/** Maximum number of preparations that wait for their downloads. */
const MAX_PREPARATIONS = 256;

/** `GET /v2/images/{id}`: Glance's answer, changed only for a download that a prepared disk replaces. */
export async function forwardMetadata(deps: HandlerDeps, exchange: Exchange): Promise<void> {
  const answer = await withLinksToClient(deps, exchange, await requestFromGlance(deps, exchange));
  // Nova then copies the base file from another host.
  if (answer.status !== 200 && exchange.route.image) deps.preparedDisks?.noteDownload?.(exchange.route.image);
  await relayAnswer(deps, exchange, await withChanges(deps, exchange, answer));
}

async function withChanges(deps: HandlerDeps, exchange: Exchange, answer: UpstreamAnswer): Promise<UpstreamAnswer> {
  const isPlain = answer.status === 200 && answer.header('content-encoding') === undefined;
  // An earlier record is out of date, also if this answer has none.
  deps.records.note(exchange, undefined);
  if (!isPlain || downloadKey(exchange) === undefined) return answer;
  const blocks: Buffer[] = [];
  const rest = readBody(answer, deps.clock, deps.tuning.stallMs);
  for (let next = await rest.next(), readBytes = 0; !next.done; next = await rest.next()) {
    blocks.push(next.value);
    readBytes += next.value.length;
    // A user can make a record very large. The client then gets it unchanged, and downloads the image as usual.
    if (readBytes > deps.tuning.maxRecordBytes) return { ...answer, body: Readable.from(joined(blocks, rest)) };
  }
  const body = Buffer.concat(blocks);
  const metadata = metadataIn(body, exchange);
  deps.records.note(exchange, metadata);
  const changes = deps.preparedDisks && (await findChanges(deps, exchange, metadata));
  if (!changes) return { ...answer, body: Readable.from([body]) };
  const bytes = Buffer.from(JSON.stringify({ ...(JSON.parse(body.toString()) as object), ...changes }));
  return { ...withHeaders(answer, { 'content-length': `${bytes.length}` }), body: Readable.from([bytes]) };
}

async function* joined(start: readonly Buffer[], rest: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void, undefined> {
  yield* start;
  yield* rest;
}

/** Fields of the metadata that get another value. The value undefined removes a field. */
async function findChanges(
  deps: HandlerDeps,
  exchange: Exchange,
  metadata: GlanceMetadata | undefined,
): Promise<object | undefined> {
  takePreparation(deps, exchange); // an earlier one is out of date
  if (metadata?.status !== 'active') return undefined;
  const { request, caller, signal } = exchange;
  const image = boundImage(metadata);
  if (!image) {
    deps.preparedDisks?.noteNoHash?.(metadata, caller);
    return undefined;
  }
  const findAllowed = async (ref: ImageRef, options: Abortable): Promise<GlanceImage | undefined> => {
    const allowed = await findAllowedImage(deps, { ref, rawHeaders: request.rawHeaders }, options);
    // An expired token does not show that the image is gone.
    if (allowed.status === 401) throw new GatewayError('GATEWAY_BAD_RESPONSE', 'Glance no longer accepts the token');
    if (allowed.image) deps.images.noteCaller?.(ref, caller);
    return allowed.image;
  };
  deps.images.noteCaller?.(image.ref, caller);
  const client = downloadClientOf(deps, exchange, image.ref);
  const preparation = await deps.preparedDisks?.plan(image, { caller, client, findAllowed, signal });
  if (preparation === 'placed') return { disk_format: 'raw' };
  // Without a checksum for `Content-Md5`, the client could not check the image if the preparation fails.
  if (!preparation || metadata.checksum === undefined) return undefined;
  remember(deps, exchange, preparation);
  return { checksum: undefined, os_hash_algo: undefined, os_hash_value: undefined };
}

function metadataIn(body: Buffer, { route }: Exchange): GlanceMetadata | undefined {
  try {
    return route.image && parseMetadata(body.toString(), route.image);
  } catch {
    return undefined; // the client gets what Glance sent
  }
}

function remember({ preparations }: HandlerDeps, exchange: Exchange, preparation: Preparation): void {
  const key = downloadKey(exchange) ?? '';
  const [oldest = key] = preparations.set(key, preparation).keys();
  if (preparations.size > MAX_PREPARATIONS) preparations.delete(oldest);
}

/** Returns the preparation that was planned with the metadata of this download, and forgets it. */
export function takePreparation({ preparations }: HandlerDeps, exchange: Exchange): Preparation | undefined {
  const key = downloadKey(exchange) ?? '';
  const preparation = preparations.get(key);
  preparations.delete(key);
  return preparation;
}

/** Registers a download until the result is disposed. Waits while another download of the image excludes it. */
export async function enterDownload(deps: HandlerDeps, exchange: Exchange): Promise<Disposable> {
  if (exchange.route.image) deps.preparedDisks?.noteDownload?.(exchange.route.image);
  if (downloadKey(exchange) !== undefined) {
    const findExclusion = (): Promise<void> | undefined => othersOf(deps, exchange).find(Boolean);
    for (let ended = findExclusion(); ended !== undefined; ended = findExclusion())
      await unlessAborted(ended, exchange);
    deps.downloads.set(exchange, undefined);
  }
  return { [Symbol.dispose]: () => void deps.downloads.delete(exchange) };
}

/** See `Preparation.run`. */
export function excludeOthers(deps: HandlerDeps, exchange: Exchange): Disposable {
  if (othersOf(deps, exchange).length > 0) throw new Error('another client downloads it at the same time');
  const { promise, resolve } = Promise.withResolvers<void>();
  deps.downloads.set(exchange, promise);
  return {
    [Symbol.dispose]() {
      deps.downloads.set(exchange, undefined);
      resolve();
    },
  };
}

function othersOf({ downloads }: HandlerDeps, exchange: Exchange): readonly (Promise<void> | undefined)[] {
  const others = [...downloads].filter(([other]) => other !== exchange && other.route.image === exchange.route.image);
  return others.map(([, exclusion]) => exclusion);
}

/** Passes an image on. If its hash is not the one in Glance, it throws instead of yielding the last block. */
export async function* checkedBytes(
  { ref, hash }: GlanceImage,
  bytes: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array, void, undefined> {
  const hasher = createHash(hash.algorithm);
  let last: Uint8Array | undefined;
  for await (const block of bytes) {
    if (last) yield last;
    hasher.update(block);
    last = block;
  }
  if (hasher.digest('hex') !== hash.value)
    throw new GatewayError('GATEWAY_CONTENT_MISMATCH', `the data of image ${ref} does not match its hash in Glance`, {
      details: { ref },
    });
  if (last) yield last;
}
