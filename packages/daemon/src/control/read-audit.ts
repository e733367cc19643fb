/** Searches the audit log files. */
import { open } from 'node:fs/promises';
import type { AuditEntry } from '@quarry/summaries';
import { errorCode, isSameName } from '@quarry/runtime';
import { parseWith, tryJson, tryParse } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { isSameHostName } from '../cluster/member-names.ts';
import type { AuditQuery } from '../common/call-types.ts';
import type { AppendedFileOptions } from './appended-file.ts';
import { ControlError } from './control-error.ts';

export const MAX_AUDIT_ENTRIES = 10_000;
/**
 * Minimum length of an abbreviated ID. A shorter string could be a name that happens to match the start or end of an
 * ID.
 */
const MIN_ID_LENGTH = 6;

/**
 * A minimal schema, intended only to reject incomplete lines left by a crash. Other fields are passed through
 * unvalidated.
 */
export const entrySchema = v.looseObject({
  at: v.string(),
  action: v.string(),
}) as Schema<unknown> as Schema<AuditEntry>;

const text = v.optional(v.string(), '');
const eventSchema = v.object({
  host: v.string(),
  peer: v.string(),
  image: text,
  imageName: text,
  reason: text,
  address: text,
  signedAt: text,
  group: v.nullish(v.string(), ''),
});
const EVENTS = ['join', 'approve', 'remove', 'key'];

/**
 * Returns the details of an event entry, with empty strings for fields that do not apply. Returns undefined if the
 * entry records a command rather than an event.
 */
export function eventOf({ action, what }: AuditEntry): v.InferOutput<typeof eventSchema> | undefined {
  return EVENTS.includes(action) ? tryParse(eventSchema, what) : undefined;
}

const number = v.pipe(v.unknown(), v.transform(Number), v.finite());
const querySchema = v.object({
  sinceMs: v.optional(number, 0),
  limit: v.optional(v.pipe(number, v.integer(), v.minValue(1), v.maxValue(MAX_AUDIT_ENTRIES)), 1000),
  keys: v.optional(v.picklist(['only', 'none'])),
  image: v.optional(v.string()),
  host: v.optional(v.string()),
});

/** @throws ControlError CONTROL_BAD_REQUEST */
export function parseAuditQuery(args: unknown): AuditQuery {
  const message = `"limit" must be a number from 1 to ${MAX_AUDIT_ENTRIES}, and "sinceMs" must be a time in milliseconds`;
  return parseWith(querySchema, args, () => new ControlError('CONTROL_BAD_REQUEST', message));
}

/** Reads the log line by line, because a seeder's log can contain hundreds of thousands of key entries. */
export async function readEntries({ path, keptFiles }: AppendedFileOptions, query: AuditQuery): Promise<AuditEntry[]> {
  let found: AuditEntry[] = [];
  for (const name of [path, ...Array.from({ length: keptFiles }, (_, i) => `${path}.${i + 1}`)]) {
    await using file = await open(name).catch((error: unknown) => {
      if (errorCode(error) === 'ENOENT') return undefined;
      throw error;
    });
    if (!file) break;
    const matching: AuditEntry[] = [];
    let hasOlder = false;
    for await (const line of file.readLines()) {
      const entry = tryJson(entrySchema, line);
      if (!entry) continue;
      if (Date.parse(entry.at) < query.sinceMs) hasOlder = true;
      else if (matches(entry, query)) matching.push(entry);
    }
    found = [...matching, ...found];
    if (hasOlder || found.length >= query.limit) break;
  }
  return found.slice(-query.limit);
}

function matches(entry: AuditEntry, { keys, image, host }: AuditQuery): boolean {
  if (keys !== undefined && (keys === 'only') !== (entry.action === 'key')) return false;
  if (image === undefined && host === undefined) return true;
  const event = eventOf(entry);
  if (!event) return false;
  const isImage =
    image === undefined ||
    (image.length >= MIN_ID_LENGTH && event.image.toLowerCase().startsWith(image.toLowerCase())) ||
    isSameName(event.imageName, image);
  if (!isImage || host === undefined) return isImage;
  const isPeer = host.length >= MIN_ID_LENGTH && event.peer.toLowerCase().endsWith(host.toLowerCase());
  return isPeer || isSameHostName(event.host, host);
}
