import { GatewayError } from '../gateway-error.ts';
import { boundImage, isSameContent, showImage } from '../glance/image-metadata.ts';
import type { GlanceDeps, UpstreamAnswer } from '../glance/upstream.ts';
import { endToEndHeaders } from '../headers.ts';
import type { GlanceImage, GlanceRead } from '../ports.ts';
import type { ByteSource } from './byte-source.ts';
import { isEncoded } from './decide-read.ts';
import type { Download } from './download-bytes.ts';

/**
 * Continues a download from Glance at `offset`. If Glance's store cannot read from the middle, the bytes before are
 * read and dropped. Glance is asked first whether the image is still the same, since an id can be reused.
 * @throws GatewayError; with `canRetry` if Glance may be able to later. `read` is not released then.
 */
export async function continueFromGlance(
  deps: GlanceDeps,
  download: Download,
  read: GlanceRead | undefined,
): Promise<ByteSource> {
  const { image, offset, length, path, rawHeaders, signal } = download;
  const shown = await showImage(deps, image.ref, rawHeaders, { signal });
  checkStatus(shown.status, 200, image);
  const now = shown.record && boundImage(shown.record);
  if (!now || !isSameContent(now, image)) throw changed(image, 'the image changed in Glance');

  const end = offset + length;
  const headers = endToEndHeaders(rawHeaders, ['accept-encoding', 'content-length', 'content-range', 'range']);
  headers.push('Accept-Encoding', 'identity'); // the client has received uncompressed data so far
  const ask = (range: readonly string[]): Promise<UpstreamAnswer> =>
    deps.upstream.request({ method: 'GET', path, rawHeaders: [...headers, ...range], signal, isData: true });

  const isWhole = offset === 0 && length === image.imageBytes;
  let answer = await ask(isWhole ? [] : ['Range', `bytes=${offset}-${end - 1}`]);
  if (answer.status === 400 && !isWhole) {
    deps.upstream.discardAnswer(answer); // that is how Glance says that its store has no ranges
    answer = await ask([]);
  }
  try {
    if (isEncoded(answer)) throw changed(image, 'a proxy compresses it');
    if (answer.status === 206) {
      const range = answer.header('content-range');
      if (range !== `bytes ${offset}-${end - 1}/${image.imageBytes}`)
        throw changed(image, `Glance sent another range: ${JSON.stringify(range)}`);
      checkLength(answer, length, image);
      return glanceSource(answer, { read, skipBytes: 0, signal });
    }
    checkStatus(answer.status, 200, image);
    checkLength(answer, image.imageBytes, image);
    return glanceSource(answer, { read, skipBytes: offset, length, signal });
  } catch (error) {
    deps.upstream.discardAnswer(answer);
    throw error;
  }
}

/** Whether Glance no longer accepts the caller's token. */
export function isUnauthorized(error: unknown): boolean {
  return error instanceof GatewayError && error.details.status === 401;
}

function checkStatus(status: number, expected: number, image: GlanceImage): void {
  if (status === expected) return;
  const message = `Glance refused the rest of image ${image.ref} (HTTP ${status})`;
  const canRetry = status >= 500;
  const code = canRetry ? 'GATEWAY_GLANCE_UNREACHABLE' : 'GATEWAY_BAD_ANSWER';
  throw new GatewayError(code, message, { details: { ref: image.ref, status }, canRetry });
}

function checkLength(answer: UpstreamAnswer, expected: number, image: GlanceImage): void {
  const length = answer.header('content-length');
  if (length !== undefined && Number(length) !== expected)
    throw changed(image, `Glance sent ${length} bytes instead of ${expected}`);
}

function changed(image: GlanceImage, why: string): GatewayError {
  return new GatewayError('GATEWAY_CONTENT_MISMATCH', `cannot continue the download of image ${image.ref}: ${why}`, {
    details: { ref: image.ref },
  });
}

export interface GlanceSourceOptions {
  /** The origin budget for this read. Released when the source ends. */
  readonly read: GlanceRead | undefined;
  /** Bytes before the requested range, to be dropped. */
  readonly skipBytes: number;
  /** Bytes of the requested range, if the body continues after it. */
  readonly length?: number;
  readonly signal: AbortSignal;
}

/** Reads the body of Glance's answer at the speed that the origin budget allows. */
export function glanceSource(
  answer: UpstreamAnswer,
  { read, skipBytes, length = Infinity, signal }: GlanceSourceOptions,
): ByteSource {
  const { body } = answer;
  const ending = new AbortController();
  const waiting = { signal: AbortSignal.any([signal, ending.signal]) };
  let seenBytes = 0;
  const blocks = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
    for await (const block of body as AsyncIterable<Uint8Array>) {
      // Skipped bytes count too, because Glance had to send them.
      await read?.take(block.length, waiting);
      const from = skipBytes - seenBytes;
      seenBytes += block.length;
      const wanted = block.subarray(Math.max(0, from), Math.max(0, from + length));
      if (wanted.length > 0) yield wanted;
    }
  };
  const iterator = blocks();
  let isEnded = false;
  return {
    kind: 'glance',
    next: () => iterator.next(),
    end(reason) {
      if (isEnded) return;
      isEnded = true;
      ending.abort(reason);
      body.destroy();
      read?.release();
    },
    bytesBySource: () => ({ local: 0, peer: 0, seeder: 0, origin: seenBytes }),
  };
}
