/** The headers `Range` and `Content-Range` (RFC 9110, section 14). Pure. */
import type { ByteRange } from '@quarry/content';

/** One range as the client wrote it. `last` is inclusive, and undefined for "to the end". */
export type RangeSpec =
  | { readonly first: number; readonly last: number | undefined }
  | { readonly first?: undefined; readonly suffixBytes: number };

const SPEC = /^(?:(\d+) *- *(\d*)|-(\d+))$/;

/**
 * Returns the ranges of a `Range` header, with undefined for each malformed one. Returns undefined if the header is
 * missing or has another unit than bytes.
 */
export function parseRanges(header: string | undefined): readonly (RangeSpec | undefined)[] | undefined {
  const [, list] = /^bytes=(.+)$/i.exec(header ?? '') ?? [];
  return list?.split(',').map(parseSpec);
}

function parseSpec(text: string): RangeSpec | undefined {
  const [, first, last, suffix] = SPEC.exec(text.trim()) ?? [];
  if (suffix !== undefined) return { suffixBytes: Number(suffix) };
  return first === undefined ? undefined : { first: Number(first), last: last ? Number(last) : undefined };
}

/** Returns the bytes of a file that a range selects. The length is 0 if the file has none of them. */
export function resolveRange(spec: RangeSpec, fileBytes: number): ByteRange {
  if (spec.first === undefined) {
    const length = Math.min(spec.suffixBytes, fileBytes);
    return { offset: fileBytes - length, length };
  }
  const end = Math.min((spec.last ?? Infinity) + 1, fileBytes);
  return { offset: spec.first, length: Math.max(0, end - spec.first) };
}

/** Returns the value of `Content-Range` for a range that is not empty. */
export function contentRange({ offset, length }: ByteRange, fileBytes: number): string {
  return `bytes ${offset}-${offset + length - 1}/${fileBytes}`;
}
