/**
 * Paginates a list of any length so that it can be sent as a report. Each page starts after a key rather than at an
 * offset, so adding or removing entries between two requests does not cause other entries to be skipped.
 */
import * as v from 'valibot';
import { MAX_REPORT_BYTES } from './peer-call-messages.ts';

/** The report size limit, less some space for the report's other fields. */
const MAX_PAGE_BYTES = MAX_REPORT_BYTES - 16_384;

const laterPage = v.object({ after: v.string() });

function isLaterPage(query: unknown): query is { readonly after: string } {
  return v.is(laterPage, query);
}

/** Returns the page requested by a peer's `query`. `next` is omitted on the last page. */
export function pageOf<Entry>(entries: ReadonlyMap<string, Entry>, query: unknown): { images: Entry[]; next?: string } {
  const after = isLaterPage(query) ? query.after : '';
  const images: Entry[] = [];
  let bytes = 0;
  let lastKey = after;
  for (const [key, entry] of [...entries].filter(([key]) => key > after).sort(([a], [b]) => (a < b ? -1 : 1))) {
    bytes += Buffer.byteLength(JSON.stringify(entry)) + 1;
    if (bytes > MAX_PAGE_BYTES) return { images, next: lastKey };
    images.push(entry);
    lastKey = key;
  }
  return { images };
}

/** Requests all pages. `request` must enforce a deadline, because the peer controls the number of pages. */
export async function* readPages<Page extends { readonly next?: string | undefined }>(
  schema: v.GenericSchema<unknown, Page>,
  request: (query: object) => Promise<unknown> | undefined,
): AsyncGenerator<Page, void, undefined> {
  let after: string | undefined;
  do {
    const page = v.parse(schema, await request({ after }));
    yield page;
    after = page.next;
  } while (after !== undefined);
}
