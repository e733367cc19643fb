/**
 * Which disk each path of `quarry mount` shows. An overlay may lie on a path that is not mounted now, so a note stays
 * until the operator frees the path. Nothing here needs a running daemon.
 */
import { readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode, replaceFile } from '@quarry/runtime';
import { fromJson, tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { mountFilePath } from './lazy-protocol.ts';
import { isRunning, nameOf, readReaderReport } from './reader-report.ts';

export interface MountNote {
  readonly path: string;
  readonly image: string;
  /** The names under which the image was mounted here. A name can mean another image later. */
  readonly aliases: readonly string[];
  /** The name of the lazy file. */
  readonly name: string;
}

const noteSchema = v.object({ path: v.string(), image: v.string(), aliases: v.array(v.string()), name: v.string() });

export interface MountSummary {
  readonly path: string;
  /** As the operator has called it. */
  readonly image: string;
  readonly isMounted: boolean;
}

function ignoreMissing(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT') throw error;
}

/** Undefined if the path is free. Rejects if the note is damaged. */
export async function readMountNote(directory: string, path: string): Promise<MountNote | undefined> {
  const file = mountFilePath(directory, path, 'mount');
  const text = await readFile(file, 'utf8').catch(ignoreMissing);
  return text === undefined ? undefined : fromJson(noteSchema, file)(text);
}

export function saveMountNote(directory: string, note: MountNote): Promise<void> {
  return replaceFile(mountFilePath(directory, note.path, 'mount'), JSON.stringify(note));
}

/** The note goes last, so that the operator can repeat this after a crash. */
export async function removeMountFiles(directory: string, path: string): Promise<void> {
  for (const kind of ['readers', 'permissions', 'mount'] as const)
    await rm(mountFilePath(directory, path, kind), { force: true });
}

/** Names the processes that have the mount open, also if it is detached. Undefined if no process serves it. */
export async function findMountReaders(directory: string, path: string): Promise<string[] | undefined> {
  const report = await readReaderReport(mountFilePath(directory, path, 'readers'));
  if (!report || !isRunning(report.serverPid)) return undefined;
  return report.readers.filter(({ pid }) => isRunning(pid)).map((reader) => nameOf(reader, path));
}

/** All paths that keep a disk, sorted. */
export async function listMounts(directory: string): Promise<MountSummary[]> {
  const files = (await readdir(directory).catch(ignoreMissing)) ?? [];
  const mounts: MountSummary[] = [];
  for (const file of files.filter((name) => name.endsWith('.mount'))) {
    const note = tryJson(noteSchema, (await readFile(join(directory, file), 'utf8').catch(ignoreMissing)) ?? '');
    if (!note) continue; // the daemon reports a damaged note
    const isMounted = (await findMountReaders(directory, note.path)) !== undefined;
    mounts.push({ path: note.path, image: note.aliases[0] ?? note.image, isMounted });
  }
  return mounts.sort((a, b) => a.path.localeCompare(b.path));
}
