import { hash } from 'node:crypto';
import type { ByteRange, DescribeOptions, ImageRef, Origin, OriginImage } from '@quarry/content';
import { setRecent, type Clock } from '@quarry/runtime';
import { digestBlocks, readChecked } from './block-digests.ts';
import { createCallScope, type Call } from './call-scope.ts';
import { createHttpClient, httpStatus, type HttpClient, type HttpRequest, type HttpResponse } from './http-client.ts';
import { rangeOf } from './image-file.ts';
import { changedError, originDefaults, OriginError } from './options.ts';
import type { Environment } from './proxy-for.ts';
import { createRangeMemory, failed, readBody, type BodySource } from './read-body.ts';

export interface HttpOriginOptions {
  /** URL before the names of images: `https://mirror/images`. */
  readonly url: string;
  /** Names the proxies, as for curl. */
  readonly env?: Environment;
  readonly idleTimeoutMs?: number;
  /** Maximum number of bytes that `open` reads and discards to reach an offset, if the server has no ranges. */
  readonly maxDiscardBytes?: number;
}

/** Requests after which a version that no mirror has shown is taken to be gone. */
const MAX_TRIES = 32;
/** Answers to a range from servers that may still send the whole file. An empty file has no range either. */
const REFUSES_RANGE: readonly number[] = [httpStatus.badRequest, httpStatus.rangeNotSatisfiable, 501];

/** How to get one version of a file again. */
interface Way {
  /** The mirror to which the server has redirected. */
  movedTo?: URL | undefined;
  /** Whether HEAD does not work. */
  needsGet?: boolean;
  /** The digests of its blocks, if headers do not identify it. */
  digests?: readonly string[];
}

/**
 * Images on a plain HTTP(S) server. The name of an image is its path below the base URL.
 *
 * The version consists of ETag, Last-Modified and length. Mirrors differ in these, so a request is repeated until a
 * mirror with the described version answers. The same is done after the last byte, because a server continues to send
 * when the file changes. Where these headers are missing or never the same, `describe` reads the whole file, and the
 * digests of its blocks are the version.
 */
export function createHttpOrigin({ clock }: { readonly clock: Clock }, options: HttpOriginOptions): Origin {
  const { idleTimeoutMs = originDefaults.idleTimeoutMs, maxDiscardBytes = originDefaults.maxDiscardBytes } = options;
  const kind = 'http';
  const client = createHttpClient(options.url, { likeCurlIn: options.env ?? {} });
  const scope = createCallScope(clock, idleTimeoutMs, kind);
  const ranges = createRangeMemory();
  const ways = new Map<string, Way>();

  const describe = async (ref: ImageRef, call: Call, limit: DescribeOptions['limit']): Promise<OriginImage> => {
    const way: Way = {};
    const file = fileAt(client, ref, way, call);
    const described = (imageBytes: number, version: string): OriginImage => {
      setRecent(ways, `${version} ${ref}`, way, originDefaults.maxKnownImages);
      return { ref, name: ref, imageBytes, hash: undefined, format: undefined, version };
    };
    const first = await file.look();
    const size = sizeOf(first);
    const version = size && isPinned(first) ? versionOf(first, size) : undefined;
    if (size && version && (await file.stillHas({ imageBytes: size, version }))) {
      const accepts = first.header('accept-ranges')?.toLowerCase();
      if (accepts === 'none') ranges.learn(ref, false);
      else if (ranges.find(ref) === false && accepts === 'bytes') ranges.learn(ref, true);
      return described(size, version);
    }
    const { imageBytes, digests } = await digestBlocks(limit?.(() => file.readWhole()) ?? file.readWhole());
    way.digests = digests;
    ranges.learn(ref, false);
    return described(imageBytes, `content=${hash('sha256', digests.join())}`);
  };

  const canRange = ({ ref }: OriginImage): boolean => ranges.find(ref) !== false;

  return {
    kind,
    describe: (ref, { signal, limit } = {}) => scope.run(signal, (call) => describe(ref, call, limit)),
    list: ({ signal } = {}) =>
      scope.stream(signal, async function* list() {
        yield* []; // this generator ends immediately
        const message = `a plain HTTP server (${client.url}) cannot list its images. Name the images to read`;
        throw new OriginError('ORIGIN_NO_LISTING', message, { details: { url: client.url } });
      }),
    open(image, { offset, length, signal, onSkip } = {}) {
      const range = rangeOf(image, { offset, length });
      return scope.stream(signal, async function* read(call) {
        if (range.length === 0) return;
        const way = ways.get(`${image.version} ${image.ref}`) ?? {};
        const { digests } = way;
        const file = fileAt(client, image.ref, way, call);
        const request: BodySource['request'] = async (headers, dataBytes) => {
          const get = (isLast: boolean) => file.sendRequest({ method: 'GET', headers, isLast, dataBytes });
          const response = digests ? await get(false) : await file.find(image, get);
          if (!response) throw changedError(image);
          return response;
        };
        const source = {
          image,
          what: file.what,
          ranges,
          maxDiscardBytes,
          refusesRangeBy: REFUSES_RANGE,
          request,
          onSkip,
        };
        const read = (part: ByteRange) =>
          readBody({ ...source, canRange: canRange(image), async check() {} }, rangeOf(image, part));
        if (digests) return yield* readChecked(read, { image, digests, onSkip }, range);
        yield* read(range);
        if (!(await file.stillHas(image))) throw changedError(image);
      });
    },
    canRange,
    async close() {
      scope.close();
      await client.close();
    },
  };
}

type Version = Pick<OriginImage, 'imageBytes' | 'version'>;

/** The requests of one call for one file. They keep `way` up to date. */
function fileAt(client: HttpClient, ref: ImageRef, way: Way, call: Call) {
  const path = pathOf(ref);
  const what = `${client.url}${path}`;
  let { movedTo } = way;

  /** Asks the known mirror. If that fails, for example because a signed URL has expired, it asks the server again. */
  const sendRequest = async (request: Omit<HttpRequest, 'path' | 'what'>): Promise<HttpResponse> => {
    if (movedTo) {
      // The request to the server below reports a lasting error.
      const response = await client.request({ ...request, path, what, movedTo }, call).catch(() => undefined);
      if (response && isSuccess(response)) return response;
      await response?.discard();
      call.signal.throwIfAborted();
      movedTo = undefined;
    }
    return await client.request({ ...request, path, what }, call);
  };

  /** Gets only the headers. Servers refuse HEAD in many ways, so only the answer to a GET counts as an error. */
  const look = async (isLast: boolean = false): Promise<HttpResponse> => {
    if (!way.needsGet) {
      const head = await sendRequest({ method: 'HEAD', isLast }).catch((error: unknown) => {
        if (!(error instanceof OriginError) || error.code === 'ORIGIN_STALLED') throw error;
      });
      await head?.discard();
      if (head?.status === httpStatus.ok && sizeOf(head)) return head;
      way.needsGet = true;
    }
    const response = await sendRequest({ method: 'GET', headers: { range: 'bytes=0-0' }, isLast });
    if (!isSuccess(response) && !REFUSES_RANGE.includes(response.status)) throw await failed(response, what, { ref });
    await response.discard();
    return response;
  };

  /** Returns the first answer that has this version or is an error. Undefined if there are only other versions. */
  const find = async ({ imageBytes, version }: Version, send: (isLast: boolean) => Promise<HttpResponse>) => {
    for (let tries = 0; tries < MAX_TRIES; tries += 1) {
      const response = await send(tries > 0);
      if (!isSuccess(response)) return response;
      if (versionOf(response, sizeOf(response) ?? imageBytes) === version) {
        movedTo = response.movedTo;
        way.movedTo = movedTo;
        return response;
      }
      await response.discard();
    }
    return undefined;
  };

  return {
    what,
    sendRequest,
    find,
    async look() {
      const response = await look();
      movedTo = response.movedTo;
      return response;
    },
    async *readWhole() {
      const response = await sendRequest({ method: 'GET' });
      if (response.status !== httpStatus.ok) throw await failed(response, what, { ref });
      yield* response.read();
    },
    async stillHas(version: Version) {
      const response = await find(version, look);
      return response !== undefined && isSuccess(response);
    },
  };
}

function isSuccess({ status }: HttpResponse): boolean {
  return status === httpStatus.ok || status === httpStatus.partialContent;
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
  if (!isSuccess(response)) return undefined;
  const partial = response.status === httpStatus.partialContent;
  const text = partial
    ? /\/(\d+)$/.exec(response.header('content-range') ?? '')?.[1]
    : response.header('content-length');
  return text !== undefined && /^\d{1,15}$/.test(text) ? Number(text) : undefined;
}

function versionOf(response: HttpResponse, imageBytes: number): string {
  const etag = response.header('etag');
  const modified = response.header('last-modified');
  return [`size=${imageBytes}`, ...(etag ? [`etag=${etag}`] : []), ...(modified ? [`modified=${modified}`] : [])].join(
    ';',
  );
}

/**
 * Whether two answers with the version of this one have the same bytes. A weak ETag does not guarantee that, nor does a
 * date in the current second (RFC 9110, 8.8.1 and 8.8.2.2).
 */
function isPinned(response: HttpResponse): boolean {
  const modified = response.header('last-modified');
  if (modified !== undefined) return modified !== response.header('date');
  return response.header('etag')?.startsWith('W/') === false;
}
