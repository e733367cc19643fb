/**
 * Decides the answer to a GET or HEAD from its conditions and its range. Pure. It answers like nginx with
 * `max_ranges 1` and `if_modified_since before`, with these differences:
 * - `If-Match` replaces `If-Unmodified-Since`, and `If-None-Match` replaces `If-Modified-Since` (RFC 9110, 13.2.2).
 *   nginx tests both. But the tag follows from the content, and the date may differ between two hosts.
 * - An `If-Unmodified-Since` that is no date is ignored (RFC 9110, 13.1.4). nginx answers 412, which is not true.
 * - A position of 2^63 or more is a position after the end. nginx answers 416 for the whole header.
 */
import type { IncomingHttpHeaders } from 'node:http';
import type { ByteRange } from '@quarry/content';
import { parseRanges, resolveRange } from './parse-ranges.ts';

/** The size and the validators of a file. */
export interface FileVersion {
  readonly sizeBytes: number;
  /** Letters and digits, sent as the `ETag`. The same version always has the same bytes. */
  readonly version: string;
  /** Unix milliseconds, sent as `Last-Modified`. Without it, conditions with a date are ignored. */
  readonly modifiedAtMs?: number | undefined;
}

export type RangeAnswer =
  | { readonly status: 200 | 206; readonly range: ByteRange }
  | { readonly status: 304 | 412 | 416; readonly range?: undefined };

const SECOND_MS = 1000;

export function decideAnswer(headers: IncomingHttpHeaders, file: FileVersion): RangeAnswer {
  if (hasChanged(headers, file)) return { status: 412 };
  if (isCached(headers, file)) return { status: 304 };
  const whole = { status: 200, range: { offset: 0, length: file.sizeBytes } } as const;
  const specs = parseRanges(headers.range);
  if (specs === undefined || !isRangeCurrent(headers['if-range']?.toString(), file)) return whole;
  let range: ByteRange | undefined;
  for (const spec of specs) {
    if (!spec) return { status: 416 };
    const next = resolveRange(spec, file.sizeBytes);
    // No 206 can describe an empty file.
    if (next.offset === 0 && next.length === 0) return whole;
    if (next.length === 0) continue;
    // A server may ignore ranges. Clients of images do not ask for several.
    if (range) return whole;
    range = next;
  }
  return range ? { status: 206, range } : { status: 416 };
}

export function entityTag({ version }: FileVersion): string {
  return `"${version}"`;
}

function hasChanged(headers: IncomingHttpHeaders, file: FileVersion): boolean {
  const tags = headers['if-match'];
  if (tags !== undefined) return !listsOneOf(tags, [entityTag(file)]);
  return modifiedSecondMs(file) > parseDate(headers['if-unmodified-since']);
}

function isCached(headers: IncomingHttpHeaders, file: FileVersion): boolean {
  const tags = headers['if-none-match'];
  if (tags !== undefined) return listsOneOf(tags, [entityTag(file), `W/${entityTag(file)}`]);
  return modifiedSecondMs(file) <= parseDate(headers['if-modified-since']);
}

function isRangeCurrent(ifRange: string | undefined, file: FileVersion): boolean {
  return ifRange === undefined || ifRange === entityTag(file) || parseDate(ifRange) === modifiedSecondMs(file);
}

function listsOneOf(header: string, tags: readonly string[]): boolean {
  return header === '*' || header.split(',').some((listed) => tags.includes(listed.trim()));
}

/** A date in HTTP has whole seconds. NaN if the file has no date, so that each comparison is false. */
function modifiedSecondMs({ modifiedAtMs = Number.NaN }: FileVersion): number {
  return Math.floor(modifiedAtMs / SECOND_MS) * SECOND_MS;
}

/** Returns Unix milliseconds for the three forms of RFC 9110, 5.6.7, and NaN for other texts. */
function parseDate(header = ''): number {
  const [dateAndTime] = /^[a-z]{3,9},? [\w -]{6,11} \d\d:\d\d:\d\d(?: \d{4})?/i.exec(header) ?? [];
  return dateAndTime === undefined ? Number.NaN : Date.parse(`${dateAndTime} GMT`);
}
