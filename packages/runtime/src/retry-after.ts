import { backoffMs } from './backoff.ts';

/** The status line and headers of an HTTP response. `name` is lowercase. */
interface ResponseHead {
  readonly status: number;
  header(name: string): string | undefined;
}

/** How long a request that cannot be skipped waits for a rate limit in total. Covers two one-minute windows. */
export const MAX_THROTTLED_MS = 120_000;

const FIRST_BACKOFF_MS = 1000;
const MAX_BACKOFF_MS = 60_000;
/** Keeps a misconfigured proxy or a wrong clock from blocking requests for days. */
const MAX_RETRY_AFTER_MS = 3_600_000;

/**
 * Returns how long the server wants the client to wait, or undefined unless the response is a 429, or a 503 with
 * `Retry-After` (RFC 9110, 10.2.3). The delay is at least an exponential backoff for the number of `earlierRefusals`,
 * because the header is optional and can be zero.
 */
export function throttleDelayMs(response: ResponseHead, wallMs: number, earlierRefusals = 0): number | undefined {
  const retryAfter = response.header('retry-after')?.trim();
  if (response.status !== 429 && (response.status !== 503 || retryAfter === undefined)) return undefined;
  // Compare a date with the server's own clock if possible.
  const serverMs = Date.parse(response.header('date') ?? '') || wallMs;
  const isSeconds = /^\d+(\.\d+)?$/.test(retryAfter ?? '');
  const askedMs = isSeconds ? 1000 * Number(retryAfter) : Date.parse(retryAfter ?? '') - serverMs;
  const leastMs = backoffMs(earlierRefusals, FIRST_BACKOFF_MS, MAX_BACKOFF_MS);
  return Math.min(MAX_RETRY_AFTER_MS, Math.max(askedMs || 0, leastMs));
}
