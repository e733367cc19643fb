import { parseGlanceMetadata, type GlanceMetadata, type ListOptions } from '@quarry/content';
import { invalidMetadata } from './glance-image.ts';
import { originDefaults, OriginError } from './options.ts';

/** Fetches the JSON of `/v2/images` with the given query string, which starts with `?`. */
type GetPage = (query: string) => Promise<unknown>;

/** Number of earlier image IDs to keep as fallback pagination markers, in case the last image of a page is deleted. */
const FALLBACK_MARKERS = 32;
/** Statuses that Glance returns for a marker image that was deleted or is no longer visible to the token. */
const BAD_MARKER: readonly unknown[] = [400, 403, 404];
/** Statuses that mean the server is overloaded and wants fewer requests. */
const BUSY: readonly unknown[] = [429, 503];

/**
 * Yields the metadata of every image that matches `filter` and is visible to the token, exactly once. This includes
 * what Glance omits by default: hidden images, other projects' community images, and shared images that the project has
 * not accepted.
 */
export async function* listGlanceMetadata(
  getPage: GetPage,
  filter: Readonly<Record<string, string>>,
  onSkipped: ListOptions['onSkipped'],
): AsyncGenerator<GlanceMetadata, void, undefined> {
  const seen = new Set<string>();
  // Sort by the immutable creation time, so that updates during the listing do not move images between pages.
  const all = { ...filter, member_status: 'all', sort_key: 'created_at', sort_dir: 'asc' };
  for (const query of [all, { ...all, os_hidden: 'true' }]) {
    for await (const metadata of listVisibilities(getPage, query, onSkipped)) {
      if (seen.has(metadata.ref)) continue;
      seen.add(metadata.ref);
      yield metadata;
    }
  }
}

/**
 * Lists images of all visibilities. Before Stein, Glance rejects `visibility=all` with 400, so community images have to
 * be listed separately.
 */
async function* listVisibilities(
  getPage: GetPage,
  query: Readonly<Record<string, string>>,
  onSkipped: ListOptions['onSkipped'],
): AsyncGenerator<GlanceMetadata, void, undefined> {
  if (query.visibility !== undefined) return yield* listPages(getPage, query, onSkipped);
  try {
    yield* listPages(getPage, { ...query, visibility: 'all' }, onSkipped);
  } catch (error) {
    if (!(error instanceof OriginError) || error.details.status !== 400) throw error;
    yield* listPages(getPage, query, onSkipped);
    yield* listPages(getPage, { ...query, visibility: 'community' }, onSkipped);
  }
}

/**
 * Pages through an image list. Users control the size of image metadata, so if a page is too large for Glance or for
 * Quarry, it is requested again with a smaller limit.
 */
async function* listPages(
  getPage: GetPage,
  query: Readonly<Record<string, string>>,
  onSkipped: ListOptions['onSkipped'],
): AsyncGenerator<GlanceMetadata, void, undefined> {
  const followed = new Set<string>();
  let fallbackMarkers: string[] = [];
  let marker: string | undefined;
  let limit = originDefaults.pageImages;
  for (;;) {
    const parameters = new URLSearchParams({ ...query, limit: `${limit}`, ...(marker && { marker }) });
    let json: unknown;
    try {
      json = await getPage(`?${parameters.toString()}`);
    } catch (error) {
      if (!(error instanceof OriginError)) throw error;
      if (marker !== undefined && BAD_MARKER.includes(error.details.status)) marker = fallbackMarkers.pop();
      else if (limit > 1 && mayBeTooLarge(error)) limit = Math.max(1, Math.floor(limit / 16));
      else throw error;
      continue;
    }
    const { images, next } = parsePage(json);
    for (const image of images) {
      const metadata = parseGlanceMetadata(image);
      if (!metadata) {
        onSkipped?.({ name: 'an image without an ID', reason: invalidMetadata('it has no valid image ID').message });
        continue;
      }
      fallbackMarkers.push(metadata.ref);
      yield metadata;
    }
    if (next === undefined) return;
    if (followed.has(next)) throw invalidMetadata('the image list repeats a page');
    followed.add(next);
    marker = next;
    fallbackMarkers = fallbackMarkers.filter((ref) => ref !== next).slice(-FALLBACK_MARKERS);
    limit = Math.min(originDefaults.pageImages, 2 * limit);
  }
}

function mayBeTooLarge({ code, canRetry, details: { status } }: OriginError): boolean {
  return canRetry ? !BUSY.includes(status) : code === 'ORIGIN_BAD_RESPONSE' && status === undefined;
}

/**
 * Parses one page of the image list. `next` is the marker for the following page. The rest of Glance's link is ignored,
 * because proxies rewrite links.
 */
function parsePage(json: unknown): { readonly images: readonly unknown[]; readonly next: string | undefined } {
  if (typeof json !== 'object' || json === null || !('images' in json) || !Array.isArray(json.images))
    throw invalidMetadata('it is not an image list');
  if (!('next' in json) || typeof json.next !== 'string') return { images: json.images, next: undefined };
  const next = /[?&]marker=([\w-]+)/.exec(json.next)?.[1];
  if (next === undefined)
    throw invalidMetadata(`the link to the next page has no marker (${JSON.stringify(json.next.slice(0, 200))})`);
  return { images: json.images, next };
}
