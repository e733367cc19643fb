import { parseGlanceMetadata, type GlanceMetadata, type ListOptions } from '@quarry/content';
import { notARecord } from './glance-image.ts';
import { originDefaults, OriginError } from './options.ts';

/** Returns the JSON of `/v2/images` with this query, which begins with `?`. */
type GetPage = (query: string) => Promise<unknown>;

/** Number of earlier images at which a list can continue if the last image of a page is deleted. */
const SPARE_MARKERS = 32;
/** Glance's answers to a marker that is deleted, or that the token may no longer see. */
const BAD_MARKER: readonly unknown[] = [400, 403, 404];
/** Answers that ask for fewer requests. */
const BUSY: readonly unknown[] = [429, 503];

/**
 * Lists each record that the token can see and that matches `filter`, once. By default Glance omits hidden images,
 * community images of other projects, and shared images that the project has not accepted.
 */
export async function* listGlanceRecords(
  getPage: GetPage,
  filter: Readonly<Record<string, string>>,
  onSkipped: ListOptions['onSkipped'],
): AsyncGenerator<GlanceMetadata, void, undefined> {
  const seen = new Set<string>();
  // The time of creation never changes, so changes during the list do not move images between pages.
  const all = { ...filter, member_status: 'all', sort_key: 'created_at', sort_dir: 'asc' };
  for (const query of [all, { ...all, os_hidden: 'true' }]) {
    for await (const record of listVisibilities(getPage, query, onSkipped)) {
      if (seen.has(record.ref)) continue;
      seen.add(record.ref);
      yield record;
    }
  }
}

/** Before the Stein release, Glance answers `visibility=all` with 400. Then community images need their own list. */
async function* listVisibilities(
  getPage: GetPage,
  query: Readonly<Record<string, string>>,
  onSkipped: ListOptions['onSkipped'],
): AsyncGenerator<GlanceMetadata, void, undefined> {
  try {
    yield* listPages(getPage, { ...query, visibility: 'all' }, onSkipped);
  } catch (error) {
    if (!(error instanceof OriginError) || error.details.status !== 400) throw error;
    yield* listPages(getPage, query, onSkipped);
    yield* listPages(getPage, { ...query, visibility: 'community' }, onSkipped);
  }
}

/** Users decide how large records are. If a page is too much for Glance or for Quarry, a smaller one is requested. */
async function* listPages(
  getPage: GetPage,
  query: Readonly<Record<string, string>>,
  onSkipped: ListOptions['onSkipped'],
): AsyncGenerator<GlanceMetadata, void, undefined> {
  const followed = new Set<string>();
  let spare: string[] = [];
  let marker: string | undefined;
  let limit = originDefaults.pageImages;
  for (;;) {
    const parameters = new URLSearchParams({ ...query, limit: `${limit}`, ...(marker && { marker }) });
    let json: unknown;
    try {
      json = await getPage(`?${parameters.toString()}`);
    } catch (error) {
      if (!(error instanceof OriginError)) throw error;
      if (marker !== undefined && BAD_MARKER.includes(error.details.status)) marker = spare.pop();
      else if (limit > 1 && mayBeTooLarge(error)) limit = Math.max(1, Math.floor(limit / 16));
      else throw error;
      continue;
    }
    const { images, next } = parsePage(json);
    for (const image of images) {
      const record = parseGlanceMetadata(image);
      if (!record) {
        onSkipped?.({ name: 'an image has no id', reason: notARecord('the record has no id').message });
        continue;
      }
      spare.push(record.ref);
      yield record;
    }
    if (next === undefined) return;
    if (followed.has(next)) throw notARecord('the list repeats a page');
    followed.add(next);
    marker = next;
    spare = spare.filter((ref) => ref !== next).slice(-SPARE_MARKERS);
    limit = Math.min(originDefaults.pageImages, 2 * limit);
  }
}

function mayBeTooLarge({ code, canRetry, details: { status } }: OriginError): boolean {
  return canRetry ? !BUSY.includes(status) : code === 'ORIGIN_BAD_RESPONSE' && status === undefined;
}

/** `next` is the marker of the next page. The rest of Glance's link is not used, because proxies rewrite links. */
function parsePage(json: unknown): { readonly images: readonly unknown[]; readonly next: string | undefined } {
  if (typeof json !== 'object' || json === null || !('images' in json) || !Array.isArray(json.images))
    throw notARecord('the answer is not a list');
  if (!('next' in json) || typeof json.next !== 'string') return { images: json.images, next: undefined };
  const next = /[?&]marker=([\w-]+)/.exec(json.next)?.[1];
  if (next === undefined)
    throw notARecord(`the address of the next page is ${JSON.stringify(json.next.slice(0, 200))}`);
  return { images: json.images, next };
}
