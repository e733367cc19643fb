import type { ByteRange } from '@quarry/content';
import { boundImage, isAllowedBy, type GlanceMetadata, type ImageDetails } from '../glance/image-metadata.ts';
import type { UpstreamAnswer } from '../glance/upstream-messages.ts';
import type { GlanceImage } from '../ports.ts';
import { contentRange, parseRange } from '../ranges/parse-range.ts';

/** The parts of a download request that decide how it is answered. */
export interface ReadRequest {
  /** The `Range` header. Repeated headers are joined by commas. */
  readonly range: string | undefined;
  /** The old spelling of `Range`, which Glance still knows. */
  readonly hasContentRange: boolean;
  readonly hasBody: boolean;
}

/** The requested part of an image. */
export interface RequestedRange extends ByteRange {
  /** Whether the request has no `Range` header. */
  readonly isWhole: boolean;
}

/** Glance answers the request as it is. `reason` is for the audit. */
export interface PassRead {
  readonly kind: 'pass';
  readonly reason: string;
}

export type ReadStep =
  | PassRead
  /** Ask Glance whether this caller may have the data: see probeRange. */
  | {
      readonly kind: 'probe';
      readonly image: GlanceImage;
      readonly checksum: string | undefined;
      readonly range: RequestedRange;
    };

export type AllowedRead = Extract<ReadStep, { readonly kind: 'probe' }>;

/** Decides from the metadata whether Quarry can serve a download. Unusual cases are passed on to Glance. */
export function decideRead(request: ReadRequest, details: ImageDetails, minImageBytes: number): ReadStep {
  // Glance itself answers these with 204, 400, 403, 404 or 416.
  const refusal = findRefusal(request, details, minImageBytes);
  if (refusal !== undefined) return { kind: 'pass', reason: refusal };
  const { record } = details as { readonly record: GlanceMetadata };
  const image = boundImage(record);
  if (!image) return { kind: 'pass', reason: 'no-hash' };
  const range = findRange(request.range, image.imageBytes);
  if (!range) return { kind: 'pass', reason: 'odd-range' };
  return { kind: 'probe', image, checksum: record.checksum, range };
}

function findRefusal(
  request: ReadRequest,
  { status, record }: ImageDetails,
  minImageBytes: number,
): string | undefined {
  if (request.hasBody) return 'has-body';
  if (request.hasContentRange) return 'content-range';
  if (status !== 200) return 'not-shown';
  if (!record) return 'odd-record';
  if (record.status !== 'active') return 'not-active';
  if (record.imageBytes === undefined || record.imageBytes === 0) return 'no-data';
  return record.imageBytes < minImageBytes ? 'small' : undefined;
}

/** What an answer to the probe means. */
export function decideByProbe(
  probe: Pick<UpstreamAnswer, 'status' | 'header'>,
): PassRead | { readonly kind: 'allowed' | 'refused' } {
  const { status } = probe;
  if (isAllowedBy(probe)) return { kind: 'allowed' };
  if (status === 401 || status === 403 || status === 404) return { kind: 'refused' };
  return { kind: 'pass', reason: 'unclear-probe' };
}

/**
 * The bytes that a `Range` header requests. Undefined if Glance has to validate it: several ranges, an impossible one,
 * or another spelling.
 */
export function findRange(header: string | undefined, imageBytes: number): RequestedRange | undefined {
  if (header === undefined) return { offset: 0, length: imageBytes, isWhole: true };
  const range = parseRange(header, imageBytes);
  return range && { ...range, isWhole: false };
}

/** Status and headers as Glance 25.1 sends them, in its order and case. */
export function servedHead(
  { image, checksum, range }: AllowedRead,
  { requestId, date }: { readonly requestId: string | undefined; readonly date: Date },
): { readonly status: 200 | 206; readonly message: string; readonly headers: readonly string[] } {
  const { length, isWhole } = range;
  const headers = ['Content-Type', 'application/octet-stream'];
  if (!isWhole) headers.push('Content-Range', contentRange(range, image.imageBytes));
  if (checksum !== undefined) headers.push('Content-Md5', checksum);
  headers.push('Content-Length', `${length}`);
  if (requestId !== undefined) headers.push('X-Openstack-Request-Id', requestId);
  headers.push('Date', date.toUTCString());
  return isWhole ? { status: 200, message: 'OK', headers } : { status: 206, message: 'Partial Content', headers };
}

/**
 * Whether an answer has the expected size and checksum. Only then another source can continue it. A proxy may omit
 * both, so the reader must count the bytes.
 */
export function isExpected(answer: UpstreamAnswer, { image, checksum, range }: AllowedRead): boolean {
  const isPage = answer.header('content-type')?.startsWith('text/html') === true;
  const md5 = answer.header('content-md5');
  return (
    answer.status === (range.isWhole ? 200 : 206) &&
    !isEncoded(answer) &&
    !isPage &&
    lengthOf(answer, image.imageBytes) === range.length &&
    (md5 === undefined || checksum === undefined || md5.toLowerCase() === checksum)
  );
}

/** Size that the body of a download (200 or 206) must have, also without `Content-Length`. Undefined if unknown. */
export function lengthOf(answer: UpstreamAnswer, imageBytes: number | undefined): number | undefined {
  const length = answer.header('content-length');
  if (length !== undefined) return Number(length);
  if (isEncoded(answer)) return undefined;
  if (answer.status === 200) return imageBytes;
  const [, first, last] = /^bytes (\d+)-(\d+)\//.exec(answer.header('content-range') ?? '') ?? [];
  return answer.status === 206 && last !== undefined ? Number(last) - Number(first) + 1 : undefined;
}

/** Whether the body has a content encoding, such as gzip. */
export function isEncoded(answer: UpstreamAnswer): boolean {
  return (answer.header('content-encoding') ?? 'identity') !== 'identity';
}
