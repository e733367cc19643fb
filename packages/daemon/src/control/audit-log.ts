import type { AuditEntry, Caller } from '@quarry/summaries';
import { isComplete, orderLines, type OrderReport } from '@quarry/summaries/orders';
import { codesOf, errorCode, messageOf, printable, unlessAborted, within } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { AuditQuery } from '../common/call-types.ts';
import { createAppendedFile } from './appended-file.ts';
import type { AppendedFileOptions } from './appended-file.ts';
import { listAuditEntries } from './control-api.ts';
import type { ChangeNote, ControlRoute } from './control-call.ts';
import { ControlError } from './control-error.ts';
import { parseAuditQuery, readEntries } from './read-audit.ts';

/**
 * Records changes as JSON lines in a file with mode 0600, syncing each line to disk. Root can rewrite the file, so
 * operators who need a tamper-proof record must copy the lines to another host.
 */
export interface AuditLog {
  /**
   * Logs the request, applies the change, and logs the result. If the request cannot be logged, the change is not
   * applied and this rejects with CONTROL_AUDIT_FAILED.
   */
  record<T>(change: AuditEvent, make: (note: (change: ChangeNote) => void) => Promise<T>): Promise<T>;
  /**
   * Logs a single event. Never rejects and waits at most one second, because downloads wait for this call, and a full
   * or hung disk must not make them fall back to Glance. An event that cannot be written goes to the daemon's log
   * instead.
   */
  note(event: AuditEvent): Promise<void>;
  /**
   * Logs that a known caller was refused, at most once per hour for the same attempt. Without this limit, an
   * unauthorized caller could flood the log and rotate older changes out of it.
   */
  refused(attempt: RefusedAttempt): void;
  /** Returns the most recent entries that match the query, oldest first. */
  read(query: AuditQuery): Promise<readonly AuditEntry[]>;
  /** The number of entries that could not be written since the log was opened. */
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

/** How long repeats of a refused attempt are suppressed. */
const REFUSED_FOR_MS = 3_600_000;
const MAX_REFUSED = 64;
/** Requests longer than this are truncated in the log. */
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
  // Change numbers are based on Unix microseconds, so that they keep increasing across restarts.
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
      deps.logger.error('a change was applied, but its result could not be written to the audit log', {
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
          `no change was made, because the audit log ${path} cannot be written (${errorCode(cause) ?? String(cause)}). Check the disk, its free space and the file permissions`,
          { cause, details: { path }, canRetry: true },
        );
      }
      let noted: ChangeNote = {};
      let notedHosts: OrderReport['hosts'];
      try {
        const result = await make(({ hosts, ...note }) => {
          noted = { ...noted, ...note };
          notedHosts = hosts ?? notedHosts;
        });
        await settle({ ...entry, ...outcomeOf(notedHosts ?? (result as OrderReport | undefined)?.hosts), ...noted });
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
      // After the timeout, the write continues in the background.
      await within(deps.clock, NOTE_WAIT_MS, undefined, (deadline) => unlessAborted(writing, deadline)).catch(() => {});
    },
    refused({ action, who, error }) {
      const nowMs = deps.clock.now();
      for (const [attempt, atMs] of refusedAtMs) if (nowMs - atMs >= REFUSED_FOR_MS) refusedAtMs.delete(attempt);
      const attempt = JSON.stringify([action, who]);
      if (refusedAtMs.has(attempt) || refusedAtMs.size >= MAX_REFUSED) return;
      refusedAtMs.set(attempt, nowMs);
      deps.logger.warn('refused an unauthorized control request', { action, who, code: error.code });
      const { code, message } = error;
      // A failed write can be ignored: the `failures` metric counts it, and the warning above records the attempt.
      append({ change: nextChange(), action, who, what: {}, phase: 'failed', error: { code, message } }).catch(
        () => {},
      );
    },
    read: (query) => file.runExclusive(() => readEntries(options, query)),
    get failures() {
      return failures;
    },
    close: () => file.close(),
  };
}

/** An order that did not succeed on every host is not logged as done. */
function outcomeOf(hosts: OrderReport['hosts'] = []): Pick<AuditEntry, 'phase' | 'error'> {
  if (isComplete(hosts)) return { phase: 'done' };
  const [summary, ...lines] = orderLines(hosts).map((line) => line.trim());
  const message = `${summary} ${lines.join('; ')}`.slice(0, MAX_WHAT_LENGTH);
  return { phase: 'failed', error: { code: 'CLI_INCOMPLETE', message } };
}

function shortened(what: unknown): unknown {
  const text = JSON.stringify(what) ?? '';
  return text.length <= MAX_WHAT_LENGTH ? what : `${text.slice(0, MAX_WHAT_LENGTH)}…`;
}

const PREFIX = '/v1/';

/** Returns the action name under which a route's path appears in the audit log. */
export function actionOf(path: string): string {
  return path.startsWith(PREFIX) ? path.slice(PREFIX.length) : path;
}

/** Wraps a route so that its calls are recorded in the audit log. Read-only routes are returned unchanged. */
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
        throw new TypeError(
          `the route ${route.path} changes state but does not respond with kind "work", so it cannot be audited`,
        );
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
      ...listAuditEntries,
      handle({ query }) {
        const checked = parseAuditQuery(Object.fromEntries(query));
        return { kind: 'work', run: () => log.read(checked) };
      },
    },
  ];
}
