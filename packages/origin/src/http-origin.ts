import type { ImageRef, Origin, OriginImage } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { createCallScope, type Call } from './call-scope.ts';
import { createHttpClient, httpStatus, type HttpResponse } from './http-client.ts';
import { rangeOf } from './image-file.ts';
import { changedError, originDefaults, OriginError } from './options.ts';
import { createRangeMemory, failed, readBody, type BodySource } from './read-body.ts';

export interface HttpOriginOptions {
  /** URL before the names of images: `https://mirror/images`. */
  readonly url: string;
  readonly idleTimeoutMs?: number;
  /** Maximum number of bytes that `open` reads and discards to reach an offset, if the server has no ranges. */
  readonly maxDiscardBytes?: number;
}

/**
 * Images on a plain HTTP(S) server. The name of an image is its path below the base URL.
 * The version consists of ETag, Last-Modified and length. They are compared with every answer and again after the last
 * byte, because a server continues to send when the file changes. If the server sends neither ETag nor Last-Modified,
 * only whole images can be read.
 */
export function createHttpOrigin({ clock }: { readonly clock: Clock }, options: HttpOriginOptions): Origin {
  const { idleTimeoutMs = originDefaults.idleTimeoutMs, maxDiscardBytes = originDefaults.maxDiscardBytes } = options;
  const kind = 'http';
  const client = createHttpClient(options.url);
  const scope = createCallScope(clock, idleTimeoutMs, kind);
  const ranges = createRangeMemory();

  const describe = async (ref: ImageRef, call: Call): Promise<OriginImage> => {
    const what = `${client.url}${pathOf(ref)}`;
    let response = await client.request({ method: 'HEAD', path: pathOf(ref), what }, call);
    if (response.status === httpStatus.methodNotAllowed || response.status === httpStatus.notImplemented) {
      await response.discard();
      response = await client.request(
        { method: 'GET', path: pathOf(ref), what, headers: { range: 'bytes=0-0' } },
        call,
      );
    }
    if (response.status !== httpStatus.ok && response.status !== httpStatus.partialContent)
      throw await failed(response, what, { ref });
    const imageBytes = sizeOf(response);
    const version = versionOf(response, imageBytes);
    const accepts = response.header('accept-ranges')?.toLowerCase();
    await response.discard();
    if (imageBytes === undefined || version === undefined) {
      const message = `${what}: the server sends no Content-Length, so Quarry cannot check that the image is complete`;
      throw new OriginError('ORIGIN_BAD_ANSWER', message, { details: { ref } });
    }
    if (accepts === 'none' || !isPinned(version)) ranges.learn(ref, false);
    else if (ranges.find(ref) === false && accepts === 'bytes') ranges.learn(ref, true);
    return { ref, name: ref, imageBytes, hash: undefined, format: undefined, version };
  };

  const canRange = ({ ref, version }: OriginImage): boolean => isPinned(version) && ranges.find(ref) !== false;

  return {
    kind,
    describe: (ref, { signal } = {}) => scope.run(signal, (call) => describe(ref, call)),
    list: ({ signal } = {}) =>
      scope.stream(signal, async function* list() {
        yield* []; // this generator ends immediately
        const message = `a plain HTTP server (${client.url}) cannot list its images. Name the images to read`;
        throw new OriginError('ORIGIN_NO_LISTING', message, { details: { url: client.url } });
      }),
    open(image, { offset, length, signal, onSkip } = {}) {
      const range = rangeOf(image, { offset, length });
      return scope.stream(signal, async function* read(call) {
        const path = pathOf(image.ref);
        const what = `${client.url}${path}`;
        const request: BodySource['request'] = (headers, dataBytes) =>
          client.request({ method: 'GET', path, what, headers, dataBytes }, call);
        const check = async (response: HttpResponse): Promise<void> => {
          if (versionOf(response, image.imageBytes) !== image.version) throw changedError(image);
        };
        const source = { image, what, ranges, maxDiscardBytes, refusesRangeBy: [], request, check };
        yield* readBody({ ...source, onSkip, canRange: canRange(image) }, range);
        if ((await describe(image.ref, call)).version !== image.version) throw changedError(image);
      });
    },
    canRange,
    async close() {
      scope.close();
      await client.close();
    },
  };
}

/** A ref is a path below the base URL. It cannot lead outside. */
function pathOf(ref: ImageRef): string {
  const segments = ref.split('/');
  if (!segments.some((segment) => segment === '' || segment === '.' || segment === '..')) {
    return `/${segments.map(encodeURIComponent).join('/')}`;
  }
  const message = `${JSON.stringify(ref)} is not a path below the URL of the origin`;
  throw new OriginError('ORIGIN_NOT_FOUND', message, { details: { ref } });
}

function sizeOf(response: HttpResponse): number | undefined {
  const partial = response.status === httpStatus.partialContent;
  const text = partial
    ? /\/(\d+)$/.exec(response.header('content-range') ?? '')?.[1]
    : response.header('content-length');
  return text !== undefined && /^\d{1,15}$/.test(text) ? Number(text) : undefined;
}

function versionOf(response: HttpResponse, imageBytes: number | undefined): string | undefined {
  if (imageBytes === undefined) return undefined;
  const etag = response.header('etag');
  const modified = response.header('last-modified');
  return [`size=${imageBytes}`, ...(etag ? [`etag=${etag}`] : []), ...(modified ? [`modified=${modified}`] : [])].join(
    ';',
  );
}

/** Whether two answers with this version have the same bytes. A weak ETag does not guarantee that (RFC 9110, 8.8.1). */
function isPinned(version: string): boolean {
  return version.includes(';etag="') || version.includes(';modified=');
}
