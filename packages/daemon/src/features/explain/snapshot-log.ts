/**
 * This host's record of the shelves, replicas and unshelves that it took part in. It outlives the snapshots and the
 * list of recent downloads, because a ticket can arrive weeks after a shelve.
 */
import { join } from 'node:path';
import { isSuccess, projectOfScope } from '@quarry/content';
import { createLogWriter, entrySchema, readLog } from '@quarry/download/history';
import type { DownloadTable, HistoryEntry, LogFormat } from '@quarry/download/history';
import type { FinishedUpload } from '@quarry/gateway';
import { isShelvedSnapshot, type SettledPin } from '@quarry/pins';
import { formatBytes, type Clock, type Lifecycle, type Logger } from '@quarry/runtime';
import type { Schema } from '@quarry/runtime/schema';
import type { SnapshotEvent } from '@quarry/summaries';
import * as v from 'valibot';

/** A host that only stores a replica knows nothing but the snapshot's ID. */
export interface SnapshotIds {
  readonly image: string;
  readonly name?: string | undefined;
  readonly instance?: string | undefined;
  readonly project?: string | undefined;
  readonly requestId?: string | undefined;
}

export interface LoggedEvent extends SnapshotIds, Pick<SnapshotEvent, 'kind' | 'result' | 'beganAtMs' | 'durationMs'> {
  /** Empty for an unshelve, whose text is derived from `entry`. */
  readonly text: string;
  readonly entry?: HistoryEntry | undefined;
}

export const eventFields = {
  ...v.entriesFromList(['image', 'result', 'text'], v.string()),
  ...v.entriesFromList(['name', 'instance', 'project', 'requestId'], v.optional(v.string())),
  ...v.entriesFromList(['beganAtMs', 'durationMs'], v.pipe(v.number(), v.minValue(0), v.maxValue(1e15))),
  kind: v.picklist(['shelve', 'replica', 'unshelve']),
};

const FORMAT: LogFormat<LoggedEvent> = {
  schema: v.looseObject({ ...eventFields, entry: v.optional(entrySchema) }) as Schema<LoggedEvent>,
  /** Enough for about 600 instances that were each shelved, replicated twice and unshelved. */
  maxEntries: 4096,
};
/** Clients choose the request ID, and other hosts can supply part of a reason. */
const MAX_ID_LENGTH = 64;
const MAX_TEXT_LENGTH = 1000;
const DEDUP_PREFIX = '; the snapshot was ';

interface SnapshotLogDeps {
  readonly directory: string;
  readonly downloads: Pick<DownloadTable, 'history' | 'onEnded'>;
  readonly nameOf: (image: string) => string | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface SnapshotLog {
  /** Returns the events, oldest first. */
  readonly events: () => readonly LoggedEvent[];
  readonly noteUpload: (upload: FinishedUpload) => void;
  readonly notePin: (pin: SettledPin) => void;
}

export async function openSnapshotLog(deps: SnapshotLogDeps, lifecycle: Lifecycle): Promise<SnapshotLog> {
  const { downloads, clock, logger } = deps;
  const path = join(deps.directory, 'snapshot-events.jsonl');
  let events = withoutRevised(await readLog(path, FORMAT, logger));
  const writer = createLogWriter(path, FORMAT, () => events, logger);
  lifecycle.onClose('the history of shelved instances', () => writer.close());
  const record = ({ requestId, text, ...rest }: LoggedEvent): void => {
    const event = { ...rest, requestId: requestId?.slice(0, MAX_ID_LENGTH), text: text.slice(0, MAX_TEXT_LENGTH) };
    events = (event.kind === 'shelve' ? withoutRevised([...events, event]) : [...events, event]).slice(
      -FORMAT.maxEntries,
    );
    writer.add(event);
  };
  const endedNow = (durationMs: number) => ({ beganAtMs: Math.round(clock.wallMs() - durationMs), durationMs });

  const noteDownload = (entry: HistoryEntry): void => {
    const { image, via, slowUnshelve, unshelve, beganAtMs, durationMs } = entry;
    if (!unshelve && !slowUnshelve && via !== 'unshelve') return;
    const result = resultOf(entry);
    record({
      kind: 'unshelve',
      image,
      name: deps.nameOf(image),
      ...unshelve,
      result,
      beganAtMs,
      durationMs,
      text: '',
      entry,
    });
  };
  // Adopt the unshelves that only the download history has, after an upgrade or a crash.
  const known = new Set(events.map(({ entry }) => entry?.fetch));
  for (const entry of downloads.history()) if (!known.has(entry.fetch)) noteDownload(entry);
  downloads.onEnded(noteDownload);
  // A snapshot can lose its private base image after the upload.
  downloads.onEnded(({ via, image, message = '' }) => {
    const shelve =
      via === 'shelve' ? events.findLast((one) => one.kind === 'shelve' && one.image === image) : undefined;
    const [upload, dedup] = shelve?.text.split(DEDUP_PREFIX) ?? [];
    if (shelve && dedup !== undefined) record({ ...shelve, text: `${upload}${DEDUP_PREFIX}${message}` });
  });

  return {
    events: () => events,
    noteUpload(upload) {
      const { image, requestId, metadata, durationMs } = upload;
      if (!metadata || !isShelvedSnapshot(metadata)) return;
      const { name, instance, dedupScope } = metadata;
      const dedup = downloads.history().findLast((entry) => entry.via === 'shelve' && entry.image === image)?.message;
      const ids = { image, name, instance, project: projectOfScope(dedupScope), requestId };
      record({ kind: 'shelve', ...ids, ...endedNow(durationMs), ...describeUpload(upload, dedup) });
    },
    notePin(pin) {
      const { owner, image, isRestored, durationMs } = pin;
      if (owner !== 'shelve') return;
      const outcome = describeReplica(pin);
      const last = events.findLast((event) => event.kind === 'replica' && event.image === image);
      // Every restart checks all replicas again, and a failing one is retried.
      const isRepeat = last
        ? last.result === outcome.result && last.text === outcome.text
        : isRestored && outcome.result === 'ok';
      if (!isRepeat)
        record({ kind: 'replica', image, ...endedNow(outcome.result === 'removed' ? 0 : durationMs), ...outcome });
    },
  };
}

/** The file is append-only, so a shelve is revised by a later line, which takes the place of the first. */
function withoutRevised(events: readonly LoggedEvent[]): readonly LoggedEvent[] {
  const keyOf = (event: LoggedEvent): unknown =>
    event.kind === 'shelve' ? `${event.image} ${event.beganAtMs}` : event;
  return [...new Map(events.map((event) => [keyOf(event), event])).values()];
}

function resultOf(entry: HistoryEntry): string {
  if (!isSuccess(entry)) return 'failed';
  return entry.slowUnshelve ? 'slow' : 'ok';
}

type Outcome = Pick<LoggedEvent, 'result' | 'text'>;

function describeUpload({ status, receivedBytes, seeded, reason }: FinishedUpload, dedup: string | undefined): Outcome {
  const size = formatBytes(receivedBytes);
  const code = reason === undefined ? '' : ` (${reason})`;
  if (status < 200 || status >= 300)
    return {
      result: 'failed',
      text: `the upload failed after ${size}${status === 0 ? '' : ` with HTTP ${status}`}${code}`,
    };
  if (seeded !== 'seeded')
    return { result: 'ok', text: `uploaded ${size} to Glance, but could not cache the snapshot${code}` };
  return {
    result: 'ok',
    text: `uploaded ${size} to Glance${dedup === undefined ? '' : DEDUP_PREFIX + dedup}`,
  };
}

function describeReplica({ state, isPartial, reason }: SettledPin): Outcome {
  if (state === 'refused') return { result: 'removed', text: `removed or refused: ${reason}` };
  if (state === 'failed') return { result: 'failed', text: `failed: ${reason}` };
  return isPartial ? { result: 'partial', text: reason } : { result: 'ok', text: 'complete' };
}
