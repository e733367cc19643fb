/** Keeps the `ReaderReport` of a mount up to date. */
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

/** How long a program that has ended after an error stays in the report. A guest stays until its QEMU ends. */
const REPORT_ENDED_MS = 15 * 60_000;
const MAX_ENDED = 16;

export interface ReaderTable {
  noteFailure(node: number, thread: number): void;
  /** Writes the report if it has changed. Does nothing while an earlier call runs. */
  save(): Promise<void>;
}

/** `path` is that of the mount. The report is in `directory`. */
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
  // The handles of an earlier mount never work again.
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
    // A report is void after a reboot, so it needs no sync.
    if (text !== saved) asOwnerOf(directory, () => replaceFileNow(reportPath, text, 0o640));
    saved = text;
  };
  return {
    noteFailure(node, thread) {
      const sender = processOf(thread);
      // The thread of an asynchronous read may have ended. Then any reader of the file may have had the error.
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

/** A loop device or a child keeps a handle after its opener has ended. The report then has the pid of this server. */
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

/** Adds the instance of a QEMU. The read is asynchronous, because it can block while QEMU waits for this server. */
async function withInstance<Known extends Reader>(reader: Known): Promise<Known> {
  if (reader.instance !== undefined || !/qemu|kvm/.test(reader.program)) return reader;
  const words = await readFile(`/proc/${reader.pid}/cmdline`, 'utf8').catch(() => ''); // it may have ended
  return { ...reader, instance: / -uuid ([0-9a-f-]{36}) /.exec(words.replaceAll('\0', ' '))?.[1] };
}
