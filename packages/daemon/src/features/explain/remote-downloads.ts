import { sourcesSchema } from '@quarry/download/history';
import { tryParse } from '@quarry/runtime/schema';
import type { DownloadExplanation, DownloadSummary } from '@quarry/summaries';
import * as v from 'valibot';
import { DaemonError } from '../../common/daemon-error.ts';
import type { HostEvent } from './search-events.ts';
import { eventFields } from './snapshot-log.ts';

/**
 * Validates and sanitizes a list of downloads received from another node, because the list is shown to users.
 * @throws DaemonError DAEMON_BAD_REQUEST
 */
export function parseRemoteDownloads(value: unknown): readonly DownloadSummary[] {
  if (!Array.isArray(value)) throw invalidAnswer();
  return value.slice(0, 1000).flatMap((one) => tryParse(summary, clean(one)) ?? []);
}

/** @throws DaemonError DAEMON_BAD_REQUEST */
export function parseRemoteDownload(value: unknown): DownloadExplanation {
  const answer = tryParse(explanation, clean(value));
  if (answer) return answer;
  throw invalidAnswer();
}

/** Skips invalid events. @throws DaemonError DAEMON_BAD_REQUEST */
export function parseRemoteEvents(value: unknown): readonly HostEvent[] {
  if (!Array.isArray(value)) throw invalidAnswer();
  return value.slice(0, 1000).flatMap((one) => tryParse(event, clean(one)) ?? []);
}

const textOrNull = v.fallback(v.nullable(v.string()), null);
const summary = v.looseObject({
  ...v.entriesFromList(['fetch', 'image', 'node', 'zone', 'via', 'cause'], v.string()),
  ...v.entriesFromList(['beganAtMs', 'durationMs', 'imageBytes'], v.number()),
  isOk: v.boolean(),
  error: textOrNull,
  bytesBySource: sourcesSchema,
  slowUnshelve: v.optional(v.object(v.entriesFromList(['cause', 'reason', 'fix'], v.string()))),
});
const explanation = v.looseObject({
  ...summary.entries,
  words: v.array(v.string()),
  waits: v.array(v.looseObject({ cause: v.string(), ms: v.number() })),
  timeline: v.array(
    v.looseObject({ fromMs: v.number(), toMs: v.number(), what: v.string(), from: textOrNull, bytes: v.number() }),
  ),
});
const event = v.object({ ...eventFields, download: v.optional(explanation) });

/** Replaces control characters, which a terminal would interpret, and truncates long strings. */
function clean(value: unknown): unknown {
  if (typeof value === 'string') return value.replaceAll(/\p{Cc}/gu, ' ').slice(0, 4096);
  if (Array.isArray(value)) return value.map(clean);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, clean(one)]));
}

function invalidAnswer(): DaemonError {
  return new DaemonError(
    'DAEMON_BAD_REQUEST',
    'cannot parse the download list from the other host. Install the same Quarry version on both hosts',
  );
}
