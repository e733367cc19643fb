/** The headers `Range` and `Content-Range` (RFC 9110, section 14). Pure. */
import type { ByteRange } from '@quarry/content';

/** Fifteen digits are exact as a number. */
const ONE_RANGE = /^bytes=(\d{0,15})-(\d{0,15})$/;

/**
 * Returns the bytes of a file that a `Range` header selects. Returns undefined for several ranges, for another spelling,
 * and if the file has none of these bytes.
 */
export function parseRange(header: string, fileBytes: number): ByteRange | undefined {
  const [, first, last] = ONE_RANGE.exec(header) ?? [];
  if (!first && !last) return undefined;
  // Without a first position, the other number counts bytes from the end.
  const offset = first ? Number(first) : Math.max(0, fileBytes - Number(last));
  const end = first && last ? Math.min(Number(last) + 1, fileBytes) : fileBytes;
  return end > offset ? { offset, length: end - offset } : undefined;
}

/** Returns the value of `Content-Range` for a range that is not empty. */
export function contentRange({ offset, length }: ByteRange, fileBytes: number): string {
  return `bytes ${offset}-${offset + length - 1}/${fileBytes}`;
}
