import type { FetchExplanation, FetchSummary } from '@quarry/console';
import { DaemonError } from '../daemon-error.ts';
import { bytesBySource, fits, listOf } from '../json.ts';
import type { Shape } from '../json.ts';

/**
 * Checks the list of downloads that another node sent, because it is shown to users. @throws DaemonError
 * DAEMON_BAD_REQUEST
 */
export function parseRemoteFetches(value: unknown): readonly FetchSummary[] {
  if (!Array.isArray(value)) throw invalidAnswer();
  return value
    .slice(0, 1000)
    .map(clean)
    .filter((one) => fits<FetchSummary>(one, summary));
}

/** @throws DaemonError DAEMON_BAD_REQUEST */
export function parseRemoteFetch(value: unknown): FetchExplanation {
  const answer = clean(value);
  if (fits<FetchExplanation>(answer, explanation)) return answer;
  throw invalidAnswer();
}

const summary = {
  fetch: 'string',
  image: 'string',
  node: 'string',
  zone: 'string',
  via: 'string',
  beganAtMs: 'number',
  durationMs: 'number',
  isOk: 'boolean',
  imageBytes: 'number',
  cause: 'string',
  bytesBySource,
} as const;
const explanation: Shape = {
  ...summary,
  words: listOf('string'),
  waits: listOf({ cause: 'string', ms: 'number' }),
  timeline: listOf({ fromMs: 'number', toMs: 'number', what: 'string', bytes: 'number' }),
};

/** A terminal obeys control characters. */
function clean(value: unknown): unknown {
  if (typeof value === 'string') return value.replaceAll(/\p{Cc}/gu, ' ').slice(0, 4096);
  if (Array.isArray(value)) return value.map(clean);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, clean(one)]));
}

function invalidAnswer(): DaemonError {
  return new DaemonError(
    'DAEMON_BAD_REQUEST',
    'cannot read the list of downloads of the other host. Install the same version of Quarry on both hosts',
  );
}

/** Selects `most` downloads, latest first: a third are the last failures, a third the slowest, the rest the latest. */
export function notableFetches<T extends FetchSummary>(fetches: readonly T[], most: number): readonly T[] {
  const newest = fetches.toSorted((a, b) => endOf(b) - endOf(a));
  if (newest.length <= most) return newest;
  const third = Math.floor(most / 3);
  const picked = new Set([
    ...newest.filter(({ isOk }) => !isOk).slice(0, third),
    ...newest.toSorted((a, b) => b.durationMs - a.durationMs).slice(0, third),
  ]);
  for (const fetch of newest) {
    if (picked.size >= most) break;
    picked.add(fetch);
  }
  return newest.filter((fetch) => picked.has(fetch));
}

function endOf({ beganAtMs, durationMs }: FetchSummary): number {
  return beganAtMs + durationMs;
}
