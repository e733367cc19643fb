/** Maintains the `ReaderReport` of a mount. */
import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import process from 'node:process';
import type { Clock } from '@quarry/runtime';
import type { FuseJournal } from '../fuse/fuse-journal.ts';
import { describeTask, processOf } from '../fuse/processes.ts';
import { readerReportPath } from '../protocol/lazy-protocol.ts';
import { readBootId, readReaderReport } from '../protocol/reader-report.ts';
import type { Reader, ReaderReport } from '../protocol/reader-report.ts';
import { asOwnerOf } from './as-owner.ts';
import { replaceFileNow } from './replace-file-now.ts';

/**
 * How long a program that exited after a read error stays in the report. This does not apply to guests, which are
 * listed only until their QEMU process exits.
 */
const REPORT_ENDED_MS = 15 * 60_000;
const MAX_ENDED = 16;

export interface ReaderTable {
  noteFailure(node: number, thread: number): void;
  /** Writes the report if it has changed. Does nothing while a previous call is still running. */
  save(): Promise<void>;
}

/** `path` is the mount point. The report is written to `directory`. */
export async function openReaderTable(
  { clock, journal }: { readonly clock: Clock; readonly journal: FuseJournal },
  { directory, path }: { readonly directory: string; readonly path: string },
): Promise<ReaderTable> {
  const reportPath = readerReportPath(directory, path);
  const mountId = createHash('sha256').update(journal.salt).digest('hex');
  const earlier = await readReaderReport(reportPath);
  const failed = new Map(earlier?.failed.map((reader) => [reader.pid, reader]));
  const addFailed = (reader: Reader): void => {
    const isKnown = failed.get(reader.pid)?.startTicks === reader.startTicks;
    if (!isKnown) failed.set(reader.pid, { ...reader, atMs: clock.wallMs() });
  };
  // Readers of a previous mount count as failed, because their handles will never work again.
  if (earlier?.mountId !== mountId) earlier?.readers.filter(isRunning).forEach(addFailed);
  let saved = '';
  let isSaving = false;

  const forgetEnded = (): void => {
    const ended = [...failed.values()].filter((reader) => !isRunning(reader));
    const recent = ended.filter(({ instance, atMs }) => !instance && clock.wallMs() - atMs < REPORT_ENDED_MS);
    const kept = recent.slice(-MAX_ENDED);
    for (const reader of ended) if (!kept.includes(reader)) failed.delete(reader.pid);
  };
  const write = async (): Promise<void> => {
    forgetEnded();
    const pids = new Set(journal.handles.rows().map(([, [, pid]]) => pid));
    const readers = await Promise.all([...pids].flatMap(describeOpener).map(withInstance));
    for (const reader of failed.values()) failed.set(reader.pid, await withInstance(reader));
    const server = { bootId: readBootId(), mountId, path, serverPid: process.pid };
    const text = JSON.stringify({ ...server, readers, failed: [...failed.values()] } satisfies ReaderReport);
    // No sync is needed, because a reboot invalidates the report.
    if (text !== saved) asOwnerOf(directory, () => replaceFileNow(reportPath, text, 0o640));
    saved = text;
  };
  return {
    noteFailure(node, thread) {
      const sender = processOf(thread);
      // The thread that issued an asynchronous read may have exited. In that case, any reader of the file could be
      // affected.
      const ofFile = (): number[] => journal.handles.rows().flatMap(([, [open, pid]]) => (open === node ? pid : []));
      (sender === 0 ? ofFile() : [sender]).flatMap(describe).forEach(addFailed);
    },
    async save() {
      if (isSaving) return;
      isSaving = true;
      await write().finally(() => (isSaving = false));
    },
  };
}

/**
 * Describes the process that opened a handle. If that process has exited, a loop device or child process can still hold
 * the handle, and this unknown reader is reported under this server's PID.
 */
function describeOpener(pid: number): Reader[] {
  const known = describe(pid);
  if (known.length > 0) return known;
  return describe(process.pid).map((server) => ({ ...server, program: 'an unknown reader of this server' }));
}

function describe(pid: number): Reader[] {
  const task = describeTask(pid);
  return task ? [{ pid, program: task.program, startTicks: task.startTicks }] : [];
}

function isRunning({ pid, startTicks }: Reader): boolean {
  return describeTask(pid)?.startTicks === startTicks;
}

/**
 * Adds the instance UUID to a QEMU process. Its command line is read asynchronously, because that read can block while
 * QEMU is waiting for this server.
 */
async function withInstance<Known extends Reader>(reader: Known): Promise<Known> {
  if (reader.instance !== undefined || !/qemu|kvm/.test(reader.program)) return reader;
  const cmdline = await readFile(`/proc/${reader.pid}/cmdline`, 'utf8').catch(() => ''); // the process may have exited
  return { ...reader, instance: / -uuid ([0-9a-f-]{36}) /.exec(cmdline.replaceAll('\0', ' '))?.[1] };
}
