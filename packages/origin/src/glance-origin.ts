import { isGlanceId } from '@quarry/content';
import type { GlanceMetadata, ImageRef, ListOptions, Origin, OriginImage } from '@quarry/content';
import { setRecent, type Clock, type AbortOptions } from '@quarry/runtime';
import { createCallScope, type Call } from './call-scope.ts';
import { listGlanceMetadata } from './glance-list.ts';
import { checksumIn, imageOf, metadataOf } from './glance-image.ts';
import { createHttpClient, failed, readJson, type HttpResponse } from './http-client.ts';
import { findPresence, type GlancePresence } from './glance-presence.ts';
import { createGlanceThrottle } from './glance-throttle.ts';
import { rangeOf } from './image-file.ts';
import { changedError, originDefaults, OriginError } from './options.ts';
import { readRange, type GlanceAccess } from './read-range.ts';
import { httpStatus } from './status-error.ts';

export interface GlanceOriginDeps {
  readonly clock: Clock;
  /**
   * Returns the Keystone token for a request, or undefined if Glance does not need one. The token never appears in
   * messages or logs. After a 401, this function is called again with the rejected token, and if it returns a different
   * token, the request is retried once.
   */
  readonly token?: ((refused?: string) => Promise<string | undefined>) | undefined;
}

/** An origin that reads from Glance with this process's own token. */
export interface GlanceOrigin extends Origin {
  /** Returns the metadata of one image, whatever its status. Rejects like `describe` if Glance does not return it. */
  showMetadata(ref: ImageRef, abortOptions?: AbortOptions): Promise<GlanceListing>;
  /**
   * Determines whether an image exists in Glance, even if it is not visible to the token. Rejects if Glance's responses
   * are inconclusive.
   */
  presenceOf(ref: ImageRef, abortOptions?: AbortOptions): Promise<GlancePresence>;
  /**
   * Lists the metadata of all images visible to the token, including community, hidden and unreadable images. With
   * `changedSinceMs` (Unix milliseconds on Glance's clock), lists only images that have changed since then.
   *
   * The listing is either complete or rejects: images that are updated or deleted while it runs never cause others to
   * be missed. Unlike `list`, it includes entries that have a `problem`, and calls `onSkipped` only for entries without
   * a valid ID.
   */
  listMetadata(options?: ListOptions & ListFilter): AsyncIterable<GlanceListing>;
  /** Whether Glance has asked this account to wait, and that time has not passed yet. */
  readonly isThrottled: () => boolean;
}

interface ListFilter {
  readonly changedSinceMs?: number | undefined;
  readonly visibility?: 'public' | 'community';
  /** A project ID. */
  readonly owner?: string;
}

/** An image's Glance metadata, and the corresponding `OriginImage` if its data is readable. */
export interface GlanceListing {
  readonly metadata: GlanceMetadata;
  readonly image: OriginImage | undefined;
}

export interface GlanceOriginOptions {
  /** The Glance endpoint, with or without `/v2`, for example `http://controller:9292`. */
  readonly url: string;
  readonly idleTimeoutMs?: number;
  /** File or directory with the CA certificates for Glance. Defaults to the host's trust store. */
  readonly caFile?: string | undefined;
  /**
   * Maximum number of bytes that `open` reads and discards to reach an offset when the Glance store does not support
   * ranges (Ceph, Swift, S3).
   */
  readonly maxDiscardBytes?: number;
}

/**
 * Creates an origin for the Glance Image API v2. Some Glance stores (file, cinder) support range requests. For the
 * others, Glance returns 400 and the origin falls back to requesting the entire image. Each range request takes about
 * 18 ms, so callers should request megabytes at a time.
 */
export function createGlanceOrigin({ clock, token }: GlanceOriginDeps, options: GlanceOriginOptions): GlanceOrigin {
  const { idleTimeoutMs = originDefaults.idleTimeoutMs, maxDiscardBytes = originDefaults.maxDiscardBytes } = options;
  const kind = 'glance';
  const client = createHttpClient(options.url.replace(/\/v2\/*$/, ''), { caFile: options.caFile });
  const scope = createCallScope(clock, idleTimeoutMs, kind);
  const withoutRanges = new Map<ImageRef, true>();
  const throttle = createGlanceThrottle(clock);

  /** Returns the authentication headers. `refused` holds the headers that Glance just rejected, if any. */
  const credentials = async (call: Call, refused?: Headers): Promise<Headers> => {
    const secret = token && (await call.wait(token(refused?.['x-auth-token']), 'obtaining a token'));
    return secret === undefined ? {} : tokenHeader(secret);
  };
  const get = async (
    path: string,
    what: string,
    headers: Readonly<Record<string, string>>,
    call: Call,
    dataBytes?: number,
  ): Promise<HttpResponse> => {
    const send = async (secrets: Headers): Promise<HttpResponse> => {
      const request = { method: 'GET', path: `/v2/images${path}`, what, dataBytes } as const;
      const once = () => client.request({ ...request, headers: { ...headers, ...secrets } }, call);
      return await throttle.run({ what, call, isData: path.endsWith('/file') }, once);
    };
    const secrets = await credentials(call);
    const response = await send(secrets);
    if (response.status !== httpStatus.unauthorized) return response;
    const renewed = await credentials(call, secrets);
    if (renewed['x-auth-token'] === secrets['x-auth-token']) return response;
    await response.discard();
    return await send(renewed);
  };
  const getJson = async (path: string, what: string, call: Call): Promise<unknown> => {
    const response = await get(path, what, { accept: 'application/json' }, call);
    if (response.status !== httpStatus.ok) throw await failed(response, what, { url: client.url });
    return await readJson(response, what, 'Glance');
  };
  const show = async (ref: ImageRef, call: Call): Promise<GlanceMetadata> => {
    checkId(ref);
    return metadataOf(await getJson(`/${ref}`, `Glance image ${ref}`, call), ref);
  };
  const describe = async (ref: ImageRef, call: Call): Promise<OriginImage> => imageOf(await show(ref, call));
  const listPages = (filter: Readonly<Record<string, string>>, call: Call, onSkipped: ListOptions['onSkipped']) =>
    listGlanceMetadata((query) => getJson(query, 'the Glance image list', call), filter, onSkipped);
  const canRange = ({ ref }: OriginImage): boolean => !withoutRanges.has(ref);

  return {
    kind,
    describe: (ref, { signal } = {}) => scope.run(signal, (call) => describe(ref, call)),
    showMetadata: (ref, { signal } = {}) => scope.run(signal, async (call) => listingOf(await show(ref, call))),
    presenceOf: (ref, { signal } = {}) =>
      scope.run(signal, (call) => findPresence(ref, (path, what) => get(path, what, {}, call))),
    list: ({ signal, onSkipped } = {}) =>
      scope.stream(signal, async function* list(call) {
        for await (const metadata of listPages({ status: 'active' }, call, onSkipped)) {
          if (metadata.status !== 'active' || metadata.imageBytes === 0) continue;
          if (metadata.problem === undefined) yield imageOf(metadata);
          else onSkipped?.({ name: metadata.name, reason: metadata.problem });
        }
      }),
    listMetadata: ({ signal, changedSinceMs, visibility, owner, onSkipped } = {}) =>
      scope.stream(signal, async function* list(call) {
        const since = changedSinceMs === undefined ? undefined : new Date(changedSinceMs).toISOString().slice(0, 19);
        const filter = {
          ...(since && { updated_at: `gte:${since}Z` }),
          ...(visibility && { visibility }),
          ...(owner && { owner }),
        };
        for await (const metadata of listPages(filter, call, onSkipped)) yield listingOf(metadata);
      }),
    open(image, { offset, length, signal, onSkip } = {}) {
      const range = rangeOf(image, { offset, length });
      const what = `the data of Glance image ${image.ref}`;
      return scope.stream(signal, async function* read(call) {
        checkId(image.ref);
        const access: GlanceAccess = {
          clock,
          checksum: checksumIn(image.version),
          stallMs: idleTimeoutMs,
          idleTimeoutMs,
          request(header, dataBytes) {
            const headers = { accept: 'application/octet-stream', ...(header && { range: header }) };
            return get(`/${image.ref}/file`, what, headers, call, dataBytes);
          },
          canRange: () => canRange(image),
          onNoRange: () => setRecent(withoutRanges, image.ref, true, originDefaults.maxKnownImages),
        };
        const maySkip = range.offset <= maxDiscardBytes || (!canRange(image) && onSkip !== undefined);
        const isConfirmed = yield* readRange(access, image, { ...range, maySkip, onSkip, signal: call.signal });
        // Check the version only after the body, because the download occupies one Glance worker and a concurrent
        // metadata request would need a second.
        if (!isConfirmed && (await describe(image.ref, call)).version !== image.version) throw changedError(image);
      });
    },
    canRange,
    isThrottled: throttle.isThrottled,
    async close() {
      scope.close();
      await client.close();
    },
  };
}

type Headers = Readonly<Record<string, string>>;

function listingOf(metadata: GlanceMetadata): GlanceListing {
  const canBeRead = metadata.status === 'active' && metadata.problem === undefined;
  return { metadata, image: canBeRead ? imageOf(metadata) : undefined };
}

function tokenHeader(token: string): Readonly<Record<string, string>> {
  if (/^[\x21-\x7e]+$/.test(token)) return { 'x-auth-token': token };
  const message = 'the token is empty or contains an invalid character, such as a line break';
  throw new OriginError('ORIGIN_UNAUTHORIZED', message);
}

function checkId(ref: ImageRef): void {
  if (isGlanceId(ref)) return;
  throw new OriginError('ORIGIN_NOT_FOUND', `${JSON.stringify(ref)} is not a Glance image ID. Image IDs are UUIDs`, {
    details: { ref },
  });
}
