import type { AuditEntry, Caller } from '@quarry/summaries';
import { codesOf, errorCode, messageOf, printable, unlessAborted, within } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { AuditQuery } from '../common/call-types.ts';
import { createAppendedFile } from './appended-file.ts';
import type { AppendedFileOptions } from './appended-file.ts';
import { listChanges } from './control-api.ts';
import type { ChangeNote, ControlRoute } from './control-call.ts';
import { ControlError } from './control-error.ts';
import { parseAuditQuery, readEntries } from './read-audit.ts';

/**
 * Records changes as JSON lines, each synced to the disk, in a file with mode 0600. Root can rewrite the file, so
 * operators who need proof must copy the lines to another host.
 */
export interface AuditLog {
  /**
   * Writes the request to the log, makes the change, and writes its result. If the request cannot be written, the
   * change is not made, and this rejects with CONTROL_AUDIT_FAILED.
   */
  record<T>(change: AuditEvent, make: (note: (change: ChangeNote) => void) => Promise<T>): Promise<T>;
  /**
   * Writes one line about an event. Never rejects, and waits at most a second: a full or hanging disk must not send
   * all hosts to Glance. The daemon's log gets an event that cannot be written.
   */
  note(event: AuditEvent): Promise<void>;
  /**
   * Logs that a known caller was refused, at most once an hour. Otherwise a caller without rights could fill the log
   * and push older changes out of it.
   */
  refused(attempt: RefusedAttempt): void;
  /** The last entries that fit, the oldest first. */
  read(query: AuditQuery): Promise<readonly AuditEntry[]>;
  /** Entries that could not be written since it was opened. */
  readonly failures: number;
  close(): Promise<void>;
}

export type AuditEvent = Pick<AuditEntry, 'action' | 'who' | 'what'>;

export interface RefusedAttempt {
  readonly action: string;
  readonly who: Caller;
  readonly error: ControlError;
}

export type AuditLogOptions = AppendedFileOptions;

const auditDefaults: Omit<AuditLogOptions, 'path'> = Object.freeze({ maxBytes: 10 * 2 ** 20, keptFiles: 9 });

/** How long the same refused attempt is not logged again. */
const REFUSED_FOR_MS = 3_600_000;
const MAX_REFUSED = 64;
/** Maximum length of a request in the log. */
const MAX_WHAT_LENGTH = 4096;
const NOTE_WAIT_MS = 1000;

export function createAuditLog(
  deps: { readonly clock: Clock; readonly logger: Logger },
  chosen: Pick<AuditLogOptions, 'path'> & Partial<AuditLogOptions>,
): AuditLog {
  const options = { ...auditDefaults, ...chosen };
  const { path } = options;
  const file = createAppendedFile(deps.clock, options);
  let failures = 0;
  // Unix microseconds, so that numbers also grow across restarts.
  let lastChange = Math.floor(deps.clock.wallMs()) * 1000;
  const nextChange = (): number => (lastChange = Math.max(lastChange + 1, Math.floor(deps.clock.wallMs()) * 1000));
  const refusedAtMs = new Map<string, number>();

  const append = async (entry: Omit<AuditEntry, 'at'>): Promise<void> => {
    const at = new Date(deps.clock.wallMs()).toISOString();
    try {
      await file.append(`${printable(JSON.stringify({ at, ...entry }))}\n`);
    } catch (error) {
      failures += 1;
      throw error;
    }
  };
  const settle = async (entry: Omit<AuditEntry, 'at'>): Promise<void> => {
    try {
      await append(entry);
    } catch (error) {
      deps.logger.error('a change was made, but its result could not be written to the audit log', {
        ...entry,
        error,
      });
    }
  };

  return {
    async record({ action, who, what }, make) {
      const entry = { change: nextChange(), action, who, what: shortened(what) };
      try {
        await append({ ...entry, phase: 'asked' });
      } catch (cause) {
        throw new ControlError(
          'CONTROL_AUDIT_FAILED',
          `nothing was changed, because the audit log ${path} cannot be written (${errorCode(cause) ?? String(cause)}). Check its disk, its free space and its permissions`,
          { cause, details: { path }, canRetry: true },
        );
      }
      let noted: ChangeNote = {};
      try {
        const result = await make((note) => {
          noted = { ...noted, ...note };
        });
        await settle({ ...entry, phase: 'done', ...noted });
        return result;
      } catch (error) {
        const message = messageOf(error);
        await settle({
          ...entry,
          phase: 'failed',
          ...noted,
          error: { code: codesOf(error)[0] ?? 'INTERNAL', message },
        });
        throw error;
      }
    },
    async note(event) {
      const writing = settle({ change: nextChange(), ...event, phase: 'done' });
      // After the timeout, the write goes on.
      await within(deps.clock, NOTE_WAIT_MS, undefined, (late) => unlessAborted(writing, late)).catch(() => {});
    },
    refused({ action, who, error }) {
      const nowMs = deps.clock.now();
      for (const [attempt, atMs] of refusedAtMs) if (nowMs - atMs >= REFUSED_FOR_MS) refusedAtMs.delete(attempt);
      const attempt = JSON.stringify([action, who]);
      if (refusedAtMs.has(attempt) || refusedAtMs.size >= MAX_REFUSED) return;
      refusedAtMs.set(attempt, nowMs);
      deps.logger.warn('refused a control request without permission', { action, who, code: error.code });
      const { code, message } = error;
      // The metric of `failures` counts a failed write, and the warning above has the attempt.
      append({ change: nextChange(), action, who, what: {}, phase: 'failed', error: { code, message } }).catch(
        () => {},
      );
    },
    read: (query) => file.inTurn(() => readEntries(options, query)),
    get failures() {
      return failures;
    },
    close: () => file.close(),
  };
}

function shortened(what: unknown): unknown {
  const text = JSON.stringify(what) ?? '';
  return text.length <= MAX_WHAT_LENGTH ? what : `${text.slice(0, MAX_WHAT_LENGTH)}…`;
}

const PREFIX = '/v1/';

/** Returns the name of an action in the log. */
export function actionOf(path: string): string {
  return path.startsWith(PREFIX) ? path.slice(PREFIX.length) : path;
}

/** Records the calls of a route in the audit log, unless the route changes nothing. */
export function audited(route: ControlRoute, log: AuditLog): ControlRoute {
  if (route.role !== 'control' || route.method === 'GET' || route.isRecorded === false) return route;
  const action = actionOf(route.path);
  return {
    ...route,
    async handle(request) {
      const { caller: who, body: what } = request;
      const answer = await route.handle(request);
      if (route.isRecordedFor?.(what) === false) return answer;
      if (answer.kind !== 'work')
        throw new TypeError(`the route ${route.path} changes something and is no work: it would not be recorded`);
      return {
        kind: 'work',
        run: (options) => log.record({ action, who, what }, (note) => answer.run({ ...options, note })),
      };
    },
  };
}

export function auditRoutes(log: AuditLog): readonly ControlRoute[] {
  return [
    {
      ...listChanges,
      handle({ query }) {
        const checked = parseAuditQuery(Object.fromEntries(query));
        return { kind: 'work', run: () => log.read(checked) };
      },
    },
  ];
}
