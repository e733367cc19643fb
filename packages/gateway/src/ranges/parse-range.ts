/** Pure helpers for the `Range` and `Content-Range` headers (RFC 9110, section 14). */
import type { ByteRange } from '@quarry/content';

/** Positions are limited to 15 digits, so that they always fit in a safe integer. */
const ONE_RANGE = /^bytes=(\d{0,15})-(\d{0,15})$/;

/**
 * Returns the byte range that a `Range` header selects. Returns undefined if the header specifies multiple ranges, uses
 * any other syntax, or selects no bytes of the file.
 */
export function parseRange(header: string, fileBytes: number): ByteRange | undefined {
  const [, first, last] = ONE_RANGE.exec(header) ?? [];
  if (!first && !last) return undefined;
  // In a suffix range (`bytes=-N`), the number counts bytes from the end of the file.
  const offset = first ? Number(first) : Math.max(0, fileBytes - Number(last));
  const end = first && last ? Math.min(Number(last) + 1, fileBytes) : fileBytes;
  return end > offset ? { offset, length: end - offset } : undefined;
}

/** Formats the `Content-Range` value for a non-empty range. */
export function contentRange({ offset, length }: ByteRange, fileBytes: number): string {
  return `bytes ${offset}-${offset + length - 1}/${fileBytes}`;
}
