import { parseGlanceMetadata, type ImageHash, type ImageRef } from '@quarry/content';
import { errorCode, withShortStrings } from '@quarry/runtime';
import { GatewayError } from '../gateway-error.ts';
import { endToEndHeaders, findHeader, type RawHeaders } from '../headers.ts';
import type { GlanceImage } from '../ports.ts';
import type { GlanceDeps } from './upstream.ts';
import type { UpstreamAnswer } from './upstream-messages.ts';

/** The current metadata of an image in Glance. */
export interface GlanceMetadata extends Omit<GlanceImage, 'imageBytes' | 'hash'> {
  /** `queued`, `saving`, `active`, `deactivated`, … */
  readonly status: string;
  /** Undefined while there is no data. */
  readonly imageBytes: number | undefined;
  /** Undefined if the image has no data yet, or no hash with a supported algorithm. */
  readonly hash: ImageHash | undefined;
  /** MD5 in lower-case hex, which Glance repeats as `Content-Md5`. Proves nothing. */
  readonly checksum: string | undefined;
}

/** Glance's answer about an image, for one caller. */
export interface ImageDetails {
  readonly status: number;
  /** Undefined unless the status is 200. */
  readonly record: GlanceMetadata | undefined;
}

/**
 * Gets the metadata of an image from Glance, with the headers of the caller.
 * @throws GatewayError as Upstream.request, GATEWAY_BAD_RESPONSE where a 200 is no record of this image, and the signal's
 * reason
 */
export async function showImage(
  deps: GlanceDeps,
  ref: ImageRef,
  rawHeaders: RawHeaders,
  { signal }: { readonly signal: AbortSignal },
): Promise<ImageDetails> {
  const headers = endToEndHeaders(rawHeaders, TRANSFER_HEADERS);
  headers.push('Accept', 'application/json', 'Accept-Encoding', 'identity');
  const answer = await repeatIfBusy(deps, () =>
    deps.upstream.get({ path: `/v2/images/${ref}`, rawHeaders: headers, signal }),
  );
  const body = await deps.upstream.readAnswer(answer, withShortStrings);
  return { status: answer.status, record: answer.status === 200 ? parseMetadata(body.toString(), ref) : undefined };
}

/** Maximum number of tries of a request that the gateway adds. Nova tries its own requests as often. */
const MAX_TRIES = 4;

/** Whether the status is that of a proxy whose Glance is busy or restarts. It says nothing about the image. */
export function isBusy(status: number): boolean {
  return [429, 502, 503, 504].includes(status);
}

/**
 * Repeats a request that a busy Glance has reset, or that its proxy has given up. There is no pause: such a request has
 * waited in a queue already, and a client must learn at once that Glance is down.
 */
async function repeatIfBusy({ upstream }: GlanceDeps, send: () => Promise<UpstreamAnswer>): Promise<UpstreamAnswer> {
  for (let tries = 1; tries < MAX_TRIES; tries += 1) {
    try {
      const answer = await send();
      if (!isBusy(answer.status)) return answer;
      upstream.discardAnswer(answer);
    } catch (error) {
      if (errorCode(error) !== 'GATEWAY_GLANCE_UNREACHABLE') throw error;
    }
  }
  return await send();
}

/** Headers that describe the client's transfer, not the client. */
const TRANSFER_HEADERS = [
  'accept',
  'accept-encoding',
  'content-length',
  'content-range',
  'content-type',
  'expect',
  'range',
];

/** @throws GatewayError GATEWAY_BAD_RESPONSE where it is no record of the image `ref` */
export function parseMetadata(json: string, ref: ImageRef): GlanceMetadata {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch (cause) {
    throw notARecord(ref, `it is not JSON (${errorCode(cause) ?? 'syntax'})`);
  }
  const record = parseGlanceMetadata(value);
  if (record?.ref !== ref) throw notARecord(ref, 'it has a different id');
  const { dedupScope, status, name, isOfUser, imageBytes, hash, checksum } = record;
  if (status === 'unknown') throw notARecord(ref, 'it has no status');
  if (dedupScope === undefined) throw notARecord(ref, 'its owner is not a project id');
  const { baseImage, instance, format: diskFormat, createdAtMs, isSigned } = record;
  const forNova = { baseImage, instance, diskFormat, createdAtMs, isSigned };
  return { ref, dedupScope, status, name, isOfUser, imageBytes, hash, checksum, ...forNova };
}

/** Whether two images have the same bytes, whatever they are called. */
export function isSameContent(one: GlanceImage, other: GlanceImage): boolean {
  return (
    one.imageBytes === other.imageBytes &&
    one.hash.algorithm === other.hash.algorithm &&
    one.hash.value === other.hash.value
  );
}

/** The image of a record. Undefined if it has no data yet, or no hash with a supported algorithm. */
export function boundImage(metadata: GlanceMetadata): GlanceImage | undefined {
  const { status: _, checksum: __, imageBytes, hash, ...image } = metadata;
  return imageBytes === undefined || hash === undefined ? undefined : { ...image, imageBytes, hash };
}

function notARecord(ref: ImageRef, why: string): GatewayError {
  return new GatewayError('GATEWAY_BAD_RESPONSE', `Glance sent an invalid record of image ${ref}: ${why}`, {
    details: { ref },
  });
}

/** Whether the answer to a probe allows the download. If a proxy removes the range, Glance begins to send the image. */
export function isAllowedBy({ status, header }: Pick<UpstreamAnswer, 'status' | 'header'>): boolean {
  return status === 416 || (status === 200 && header('content-type') === 'application/octet-stream');
}

/**
 * A range beyond the end of the image. Glance answers it with 416 only if the caller may read the image: it checks
 * policy and status first, then the range, and reads the data last.
 */
export function probeRange(image: Pick<GlanceImage, 'imageBytes'>): string {
  return `bytes=${image.imageBytes}-`;
}

/** Asks Glance whether a caller may have the data of an image, without reading any. See probeRange. */
export function probeImage(
  deps: GlanceDeps,
  { path, rawHeaders, image }: { readonly path: string; readonly rawHeaders: RawHeaders; readonly image: GlanceImage },
  { signal }: { readonly signal: AbortSignal },
): Promise<UpstreamAnswer> {
  const headers = endToEndHeaders(rawHeaders, ['content-length', 'range']);
  headers.push('Range', probeRange(image));
  return repeatIfBusy(deps, () => deps.upstream.request({ method: 'GET', path, rawHeaders: headers, signal }));
}

/**
 * Asks Glance about an image, and whether a caller with these headers may have its data. The image is undefined if not,
 * or if it has no hash. The status is that of Glance's last answer.
 * @throws GatewayError as showImage; GATEWAY_GLANCE_UNREACHABLE if Glance reports a failure of its own
 */
export async function findAllowedImage(
  deps: GlanceDeps,
  { ref, rawHeaders }: { readonly ref: ImageRef; readonly rawHeaders: RawHeaders },
  { signal }: { readonly signal: AbortSignal },
): Promise<{ readonly image: GlanceImage | undefined; readonly status: number }> {
  const details = await showImage(deps, ref, rawHeaders, { signal });
  const image = details.record && boundImage(details.record);
  const probe = image && (await probeImage(deps, { path: `/v2/images/${ref}/file`, rawHeaders, image }, { signal }));
  if (probe) deps.upstream.discardAnswer(probe);
  const { status } = probe ?? details;
  // Glance rejects an expired service token, also beside a user's token that is still valid.
  if (status === 401 && findHeader(rawHeaders, 'x-service-token') !== undefined)
    return await findAllowedImage(
      deps,
      { ref, rawHeaders: endToEndHeaders(rawHeaders, ['x-service-token']) },
      { signal },
    );
  if (status >= 500 || isBusy(status)) {
    const message = `Glance cannot answer about image ${ref} (HTTP ${status})`;
    throw new GatewayError('GATEWAY_GLANCE_UNREACHABLE', message, { details: { ref, status }, canRetry: true });
  }
  return { image: probe && isAllowedBy(probe) ? image : undefined, status };
}
