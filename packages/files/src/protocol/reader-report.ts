/** Which processes read through a mount. Only its server sees them, so it writes them into a file for all others. */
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
  /** Distinguishes two processes with one id. */
  readonly startTicks: number;
  readonly program: string;
  /** The UUID of the guest, if the process is a QEMU. */
  readonly instance?: string | undefined;
}

export interface ReaderReport {
  readonly bootId: string;
  /** Changes when the path is mounted anew, which cuts off the earlier readers. */
  readonly mountId: string;
  readonly path: string;
  readonly serverPid: number;
  readonly readers: readonly Reader[];
  /** The readers that have had an I/O error. `atMs` is the Unix time of the first one. */
  readonly failed: readonly (Reader & { readonly atMs: number })[];
}

const readerSchema = v.object({ pid, startTicks: v.number(), program: v.string(), instance: v.optional(v.string()) });
const reportSchema = v.object({
  ...v.entriesFromList(['bootId', 'mountId', 'path'], v.string()),
  serverPid: pid,
  readers: v.array(readerSchema),
  failed: v.array(v.object({ ...readerSchema.entries, atMs: v.number() })),
});

/** Each entry names a reader for operators, such as "instance 5c3f…". */
export interface LazyReaders {
  /** Readers with an open file. They need the server of their mount until they end, also if the file is complete. */
  readonly open: readonly string[];
  /** The part of `open` whose server does not run. */
  readonly unserved: readonly string[];
  readonly failed: readonly string[];
}

export const readBootId = (): string => readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();

/** Undefined if the report is missing or damaged, or is from before the last boot. */
export async function readReaderReport(path: string): Promise<ReaderReport | undefined> {
  const report = tryJson(reportSchema, await readFile(path, 'utf8').catch(() => '')); // a new mount has none
  return report && report.bootId === readBootId() ? report : undefined;
}

/** The readers of all mounts that show files of these directories. */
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

/** The daemon's unit hides other users' processes in /proc. */
export function isRunning(id: number): boolean {
  try {
    return process.kill(id, 0);
  } catch (error) {
    return errorCode(error) !== 'ESRCH'; // AppArmor refuses with another code than the kernel
  }
}
