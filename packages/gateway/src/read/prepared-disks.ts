/**
 * The gateway's role when this host prepares a base file or a disk. A Nova download consists of three requests:
 * 1. Image metadata. The gateway removes the hash, because glanceclient would check the empty body against it.
 * 2. Image data (serve-file.ts). The body is empty, and Nova's file is replaced with the raw image.
 * 3. Image metadata again. Nova checks its file against `disk_format`, so the gateway now reports "raw".
 */
import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import { unlessAborted } from '@quarry/runtime';
import { downloadKey, type Exchange, type HandlerDeps } from '../exchange.ts';
import { requestFromGlance, relayResponse, withHeaders, withLinksToClient } from '../forward.ts';
import { GatewayError } from '../gateway-error.ts';
import { boundImage, parseMetadata, type GlanceMetadata } from '../glance/image-metadata.ts';
import { readBody } from '../glance/upstream.ts';
import type { UpstreamResponse } from '../glance/upstream-messages.ts';
import type { GlanceImage, Preparation } from '../ports.ts';
import { downloadClientOf } from './download-client.ts';

/** Maximum number of planned preparations that are waiting for their download request. */
const MAX_PREPARATIONS = 256;
const AS_RAW = { disk_format: 'raw' };

/** Handles `GET /v2/images/{id}`. Glance's response is modified only if a preparation replaces the download. */
export async function forwardMetadata(deps: HandlerDeps, exchange: Exchange): Promise<void> {
  if (exchange.route.image) deps.preparedDisks?.noteMetadataRequest?.(exchange.route.image, exchange.caller);
  const answer = await withLinksToClient(deps, exchange, await requestFromGlance(deps, exchange));
  // Nova follows a failed metadata request by copying the base file from another host, so report it like a download.
  if (answer.status !== 200 && exchange.route.image) deps.preparedDisks?.noteDownload?.(exchange.route.image);
  await relayResponse(deps, exchange, await withChanges(deps, exchange, answer));
}

async function withChanges(deps: HandlerDeps, exchange: Exchange, answer: UpstreamResponse): Promise<UpstreamResponse> {
  const isPlain = answer.status === 200 && answer.header('content-encoding') === undefined;
  // Invalidate any previously stored metadata, even if this response contains none to replace it.
  await deps.recentMetadata.note(exchange, undefined);
  if (!isPlain || downloadKey(exchange) === undefined) return answer;
  const blocks: Buffer[] = [];
  const rest = readBody(answer, deps.clock, deps.tuning.stallMs);
  for (let next = await rest.next(), readBytes = 0; !next.done; next = await rest.next()) {
    blocks.push(next.value);
    readBytes += next.value.length;
    // A user can make image metadata very large. In that case, relay it unchanged and let the client download the image
    // as usual.
    if (readBytes > deps.tuning.maxMetadataBytes) return { ...answer, body: Readable.from(joined(blocks, rest)) };
  }
  const body = Buffer.concat(blocks);
  const metadata = metadataIn(body, exchange);
  if (metadata) deps.baseImages.note(metadata.ref, metadata);
  await deps.recentMetadata.note(exchange, metadata);
  const changes = deps.preparedDisks && (await findChanges(deps, exchange, metadata));
  if (!changes) return { ...answer, body: Readable.from([body]) };
  const bytes = Buffer.from(JSON.stringify({ ...(JSON.parse(body.toString()) as object), ...changes }));
  return { ...withHeaders(answer, { 'content-length': `${bytes.length}` }), body: Readable.from([bytes]) };
}

async function* joined(start: readonly Buffer[], rest: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void, undefined> {
  yield* start;
  yield* rest;
}

/** Returns the metadata fields to override. A value of undefined removes the field. */
async function findChanges(
  deps: HandlerDeps,
  exchange: Exchange,
  metadata: GlanceMetadata | undefined,
): Promise<object | undefined> {
  takePreparation(deps, exchange); // discard any stale preparation
  const followsUpload = deps.recentMetadata.takeUpload(exchange);
  const { caller, signal } = exchange;
  if (metadata && !followsUpload && (await deps.preparedDisks?.isPlaced?.(metadata.ref, caller))) return AS_RAW;
  if (metadata?.status !== 'active') return undefined;
  const image = boundImage(metadata);
  if (!image) {
    deps.preparedDisks?.noteNoHash?.(metadata, caller);
    return undefined;
  }
  deps.images.noteCaller?.(image.ref, caller);
  // No download follows, and a plan would make the shelve wait for the Nova API.
  if (followsUpload) return undefined;
  const client = downloadClientOf(deps, exchange, image.ref);
  const preparation = await deps.preparedDisks?.plan(image, { caller, client, signal });
  if (preparation === 'placed') return AS_RAW;
  // Require a checksum, because if the preparation fails, `Content-Md5` is the client's only way to verify the image.
  if (!preparation || metadata.checksum === undefined) return undefined;
  remember(deps, exchange, preparation);
  return { checksum: undefined, os_hash_algo: undefined, os_hash_value: undefined };
}

function metadataIn(body: Buffer, { route }: Exchange): GlanceMetadata | undefined {
  try {
    return route.image && parseMetadata(body.toString(), route.image);
  } catch {
    return undefined; // unparsable metadata is relayed to the client unchanged
  }
}

function remember({ preparations }: HandlerDeps, exchange: Exchange, preparation: Preparation): void {
  const key = downloadKey(exchange) ?? '';
  const [oldest = key] = preparations.set(key, preparation).keys();
  if (preparations.size > MAX_PREPARATIONS) preparations.delete(oldest);
}

/** Removes and returns the preparation that was planned during this download's metadata request. */
export function takePreparation({ preparations }: HandlerDeps, exchange: Exchange): Preparation | undefined {
  const key = downloadKey(exchange) ?? '';
  const preparation = preparations.get(key);
  preparations.delete(key);
  return preparation;
}

/**
 * Registers a download until the result is disposed. First waits for any other download that has exclusive access to
 * the image.
 */
export async function enterDownload(deps: HandlerDeps, exchange: Exchange): Promise<Disposable> {
  if (exchange.route.image) deps.preparedDisks?.noteDownload?.(exchange.route.image, exchange.caller);
  if (downloadKey(exchange) !== undefined) {
    const findExclusion = (): Promise<void> | undefined => othersOf(deps, exchange).find(Boolean);
    for (let ended = findExclusion(); ended !== undefined; ended = findExclusion())
      await unlessAborted(ended, exchange);
    deps.downloads.set(exchange, undefined);
  }
  return { [Symbol.dispose]: () => void deps.downloads.delete(exchange) };
}

/** Gives this download exclusive access to its image. See `Preparation.run`. */
export function excludeOthers(deps: HandlerDeps, exchange: Exchange): Disposable {
  if (othersOf(deps, exchange).length > 0) throw new Error('another client is downloading the same image');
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

/**
 * Yields the image data while hashing it. If the hash does not match the one in Glance, throws instead of yielding the
 * last block.
 */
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
