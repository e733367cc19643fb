/**
 * Reports which processes are reading through a mount. Only the FUSE server can see them, so it writes them to a file
 * for other processes.
 */
import { readFileSync } from 'node:fs';
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import process from 'node:process';
import { errorCode } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';

const SUFFIX = '.readers';
const pid = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

export interface Reader {
  readonly pid: number;
  /** The process start time, which distinguishes processes that reuse a PID. */
  readonly startTicks: number;
  readonly program: string;
  /** The instance UUID, if the process is QEMU. */
  readonly instance?: string | undefined;
}

export interface ReaderReport {
  readonly bootId: string;
  /** Changes whenever the path is mounted again, which disconnects the previous readers. */
  readonly mountId: string;
  readonly path: string;
  readonly serverPid: number;
  readonly readers: readonly Reader[];
  /** Readers that have received an I/O error. `atMs` is the Unix time of their first error. */
  readonly failed: readonly (Reader & { readonly atMs: number })[];
}

const readerSchema = v.object({ pid, startTicks: v.number(), program: v.string(), instance: v.optional(v.string()) });
const reportSchema = v.object({
  ...v.entriesFromList(['bootId', 'mountId', 'path'], v.string()),
  serverPid: pid,
  readers: v.array(readerSchema),
  failed: v.array(v.object({ ...readerSchema.entries, atMs: v.number() })),
});

/** Each entry is an operator-facing description of a reader, such as "instance 5c3f…". */
export interface LazyReaders {
  /**
   * Readers that have a file open. They depend on their mount's FUSE server until they exit, even if the file is
   * complete.
   */
  readonly open: readonly string[];
  /** The subset of `open` whose FUSE server is not running. */
  readonly unserved: readonly string[];
  readonly failed: readonly string[];
}

export const readBootId = (): string => readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();

/** Returns undefined if the report is missing, corrupt, or from before the last boot. */
export async function readReaderReport(path: string): Promise<ReaderReport | undefined> {
  const report = tryJson(reportSchema, await readFile(path, 'utf8').catch(() => '')); // a new mount has no report yet
  return report && report.bootId === readBootId() ? report : undefined;
}

/** Returns the readers of all mounts that serve files from these directories. */
export async function findLazyReaders(directories: readonly string[]): Promise<LazyReaders> {
  const found = { open: new Set<string>(), unserved: new Set<string>(), failed: new Set<string>() };
  for (const { path, serverPid, readers, failed } of (await Promise.all(directories.map(readReports))).flat()) {
    const isServed = isRunning(serverPid);
    for (const reader of readers.filter((each) => isRunning(each.pid))) {
      found.open.add(nameOf(reader, path));
      if (!isServed) found.unserved.add(nameOf(reader, path));
    }
    for (const reader of failed) if (isServed || isRunning(reader.pid)) found.failed.add(nameOf(reader, path));
  }
  return { open: [...found.open], unserved: [...found.unserved], failed: [...found.failed] };
}

async function readReports(directory: string): Promise<ReaderReport[]> {
  const names = await readdir(directory).catch(() => []); // most hosts have never had a mount
  const reading = names.filter((name) => name.endsWith(SUFFIX)).map((name) => readReaderReport(join(directory, name)));
  return (await Promise.all(reading)).filter((report) => report !== undefined);
}

export function nameOf(reader: Reader, path: string): string {
  if (reader.instance !== undefined) return `instance ${reader.instance}`;
  return `${reader.program} (process ${reader.pid}) on ${path}`;
}

/** Probes with signal 0, because the daemon's systemd unit hides other users' processes in /proc. */
export function isRunning(id: number): boolean {
  try {
    return process.kill(id, 0);
  } catch (error) {
    return errorCode(error) !== 'ESRCH'; // AppArmor denies with a different error code than the kernel
  }
}
