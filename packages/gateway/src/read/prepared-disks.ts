// What the gateway does if this host makes the disk of a shelved instance instead of sending its snapshot.
import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import type { ImageRef } from '@quarry/content';
import { downloadKey, type Exchange, type HandlerDeps } from '../exchange.ts';
import { askGlance, relayAnswer, withHeaders, withLinksToClient } from '../forward.ts';
import { GatewayError } from '../gateway-error.ts';
import { boundImage, findAllowedImage, parseMetadata } from '../glance/image-metadata.ts';
import type { UpstreamAnswer } from '../glance/upstream.ts';
import type { GlanceImage, ReadableImage } from '../ports.ts';
import { downloadBytes } from './download-bytes.ts';

const MAX_HIDDEN = 1024;

/**
 * `GET /v2/images/{id}`: Glance's answer, without the hash if the disk of an instance will be prepared. glanceclient
 * compares what it receives with this hash, so a download can only end without data if the client does not know it.
 */
export async function forwardMetadata(deps: HandlerDeps, exchange: Exchange): Promise<void> {
  const answer = await withLinksToClient(deps, exchange, await askGlance(deps, exchange));
  await relayAnswer(deps, exchange, await withoutHash(deps, exchange, answer));
}

async function withoutHash(deps: HandlerDeps, exchange: Exchange, answer: UpstreamAnswer): Promise<UpstreamAnswer> {
  const { hiddenHashes } = deps;
  const disks = deps.preparedDisks?.();
  const key = downloadKey(exchange);
  const isPlain = answer.status === 200 && answer.header('content-encoding') === undefined;
  if (!disks || !isPlain || key === undefined) return answer;
  const body = await deps.upstream.readAnswer(answer);
  const image = imageIn(body, exchange);
  const isHidden = image !== undefined && (await disks.expects(image, exchange));
  hiddenHashes.delete(key);
  if (!isHidden) return { ...answer, body: Readable.from([body]) };
  const [oldest = key] = hiddenHashes.add(key);
  if (hiddenHashes.size > MAX_HIDDEN) hiddenHashes.delete(oldest);
  const record = JSON.parse(body.toString()) as Record<string, unknown>;
  for (const name of ['checksum', 'os_hash_algo', 'os_hash_value']) delete record[name];
  const bytes = Buffer.from(JSON.stringify(record));
  return { ...withHeaders(answer, { 'content-length': `${bytes.length}` }), body: Readable.from([bytes]) };
}

function imageIn(body: Buffer, { route }: Exchange): ReturnType<typeof boundImage> {
  if (route.image === undefined) return undefined;
  try {
    const record = parseMetadata(body.toString(), route.image);
    return record.status === 'active' ? boundImage(record) : undefined;
  } catch {
    return undefined; // the client gets what Glance sent
  }
}

/**
 * Opens an image that the client of an exchange did not ask for, if Glance lets this client read it.
 * @throws GatewayError GATEWAY_BAD_ANSWER if Glance refuses, and as showImage
 */
export async function openAllowedImage(deps: HandlerDeps, exchange: Exchange, ref: ImageRef): Promise<ReadableImage> {
  const { request, caller, signal } = exchange;
  const { rawHeaders } = request;
  const { image, status } = await findAllowedImage(deps, { ref, rawHeaders }, { signal });
  if (!image)
    throw new GatewayError('GATEWAY_BAD_ANSWER', `Glance does not let this user read image ${ref} (HTTP ${status})`, {
      details: { ref, status },
    });
  const wanted = { image, caller, offset: 0, length: image.imageBytes, signal };
  const download = { ...wanted, path: `/v2/images/${ref}/file`, rawHeaders, sources: [], onTrouble: () => {} };
  return { image, bytes: checkedBytes(image, downloadBytes(deps, download)) };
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
