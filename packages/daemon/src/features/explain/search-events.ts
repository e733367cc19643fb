/** Searches one host's snapshot events on behalf of a seeder, or of the host itself. */
import { createHash } from 'node:crypto';
import { explainDownload, type DownloadTable } from '@quarry/download/history';
import { formatBytes } from '@quarry/runtime';
import { NO_BOTTLENECK, purposeOf } from '@quarry/summaries';
import type { DownloadExplanation, SnapshotEvent } from '@quarry/summaries';
import * as v from 'valibot';
import type { LoggedEvent, SnapshotIds } from './snapshot-log.ts';

export type HostEvent = SnapshotIds & Omit<SnapshotEvent, 'node' | 'host'>;

/** A query goes to every host, so it contains digests, and a host learns no ID or name that it does not know already. */
export const eventQuery = v.object({
  /** See `digestOf`. Each can stand for an ID or a name. */
  digests: v.array(v.string()),
  /** If set, a digest can also stand for this many leading characters of an ID. */
  prefixLength: v.optional(v.number()),
  /** Whether to explain each unshelve, which makes the events ten times as large. */
  isDetailed: v.boolean(),
});
export type EventQuery = v.InferOutput<typeof eventQuery>;

/** The limits that keep a response within the size limit of a report. */
const MAX_EVENTS = 400;
const MAX_DETAILED_EVENTS = 60;

export function digestOf(text: string): string {
  return createHash('sha256').update(text.normalize('NFKC').toLowerCase()).digest('base64url').slice(0, 22);
}

interface SearchedHost {
  readonly events: readonly LoggedEvent[];
  readonly running: ReturnType<DownloadTable['running']>;
  readonly place: Parameters<typeof explainDownload>[1];
  readonly wallMs: number;
}

/** Returns the most recent events that may match, oldest first. */
export function searchEvents(
  { events, running, place, wallMs }: SearchedHost,
  query: EventQuery,
): readonly HostEvent[] {
  const { prefixLength, isDetailed } = query;
  const digests = new Set(query.digests);
  const isWanted = ({ image, instance, name, requestId }: SnapshotIds): boolean => {
    const prefixes = prefixLength === undefined ? [] : [image, instance].map((id) => id?.slice(0, prefixLength));
    return [image, instance, name, requestId, ...prefixes].some((key) => key && digests.has(digestOf(key)));
  };
  const found = events.filter(isWanted);
  if (!isDetailed) return found.slice(-MAX_EVENTS).map((event) => ({ ...event, entry: undefined }));
  const finished = found.slice(-MAX_DETAILED_EVENTS).map(({ entry, ...event }): HostEvent => {
    const download = entry && explainDownload(entry, place);
    return download ? { ...event, text: describeUnshelve(event, download), download } : event;
  });
  const unfinished = running
    .filter(({ via, image }) => (via === 'unshelve' || via === 'gateway') && isWanted({ image }))
    .map(({ image, beganAtMs, doneBytes, isAwaitingSeeder }): HostEvent => {
      const text = isAwaitingSeeder ? 'waiting for a seeder' : `running, ${formatBytes(doneBytes)} so far`;
      return {
        kind: 'unshelve',
        result: 'running',
        image,
        beganAtMs,
        durationMs: Math.max(0, wallMs - beganAtMs),
        text,
      };
    });
  return [...finished, ...unfinished];
}

function describeUnshelve(
  { result }: Pick<HostEvent, 'result'>,
  { via, cause, slowUnshelve }: DownloadExplanation,
): string {
  if (result === 'failed') return `${purposeOf(via)} failed: ${cause}`;
  if (slowUnshelve) return `slow (${slowUnshelve.cause}): ${slowUnshelve.reason}`;
  return cause === NO_BOTTLENECK ? purposeOf(via) : `${purposeOf(via)}; main cause of the duration: ${cause}`;
}
