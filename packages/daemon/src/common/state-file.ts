import { readFile, rename } from 'node:fs/promises';
import { counted, createSemaphore, errorCode, messageOf, replaceFile } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { fromJson, tryParse } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { DaemonError } from './daemon-error.ts';
import { DAMAGE_WARNING_MS, type Warnings } from './warnings.ts';

/**
 * A small JSON file with mode 0600. Updates are atomic, so after a crash it contains either the old or the new value.
 */
export interface StateFile<T> {
  readonly value: T;
  /**
   * Resolves once the new value is on disk. Updates are serialized, and each one sees the result of the previous one.
   */
  update(change: (current: T) => T): Promise<void>;
}

export interface ListFile<T> {
  /** The entries that were loaded at startup. */
  readonly saved: readonly T[];
  /** Replaces the entries. `entries` is called once earlier writes have finished, and returns them in their JSON form. */
  write(entries: () => readonly unknown[]): Promise<void>;
}

interface StateFileOptions<T> {
  /** The value to use if the file does not exist. */
  readonly absent: T;
  readonly schema: Schema<T>;
  /** Describes the consequence of losing the file, for the warning shown to the operator. */
  readonly loss: string;
  readonly warnings: Warnings;
}

/**
 * Reads a state file. If the file is corrupt, for example after a power failure, it is moved aside and a warning is
 * raised. Rejects with DAEMON_DIRECTORY_UNUSABLE if this user is not allowed to read the file.
 */
export async function openStateFile<T>(path: string, options: StateFileOptions<T>): Promise<StateFile<T>> {
  let value: T = await read(path, options);
  const writing = createSemaphore(1);
  return {
    get value() {
      return value;
    },
    update: (change) =>
      writing.run(async () => {
        const next = change(value);
        await write(path, JSON.stringify(next, null, 2));
        value = next;
      }),
  };
}

/**
 * Like `openStateFile`, for a list of independent entries. Entries that do not match `entry`, for example because a newer
 * version wrote them, raise a warning and stay in the file, while the others apply.
 */
export async function openListFile<T>(
  path: string,
  { entry, loss, warnings }: Pick<StateFileOptions<T>, 'loss' | 'warnings'> & { readonly entry: Schema<T> },
): Promise<ListFile<T>> {
  const file = await openStateFile(path, { absent: [], schema: v.array(v.unknown()), loss, warnings });
  const parsed = file.value.map((each) => tryParse(entry, each));
  const unknown = file.value.filter((_, i) => parsed[i] === undefined);
  if (unknown.length > 0) {
    const message = `this version of Quarry ignores ${counted(unknown.length, 'item')} in ${path} with an unknown format. Nothing was deleted, and the other items apply. If you have downgraded, reinstall the newer version`;
    warnings.set(path, message, { forMs: DAMAGE_WARNING_MS });
  }
  return {
    saved: parsed.filter((each) => each !== undefined),
    write: (entries) => file.update(() => [...unknown, ...entries()]),
  };
}

async function read<T>(path: string, { absent, schema, loss, warnings }: StateFileOptions<T>): Promise<T> {
  let text: string;
  try {
    text = new TextDecoder().decode(await readFile(path));
  } catch (cause) {
    if (errorCode(cause) === 'ENOENT') return absent;
    throw unusable(path, `cannot be read (${errorCode(cause) ?? String(cause)})`, cause);
  }
  try {
    return fromJson(schema)(text);
  } catch (error) {
    const aside = `${path}.damaged`;
    await rename(path, aside).catch(() => {}); // if this fails, the next write replaces the file
    const message = `${path} was corrupt and has been renamed to ${aside}: ${loss}. Error: ${messageOf(error)}`;
    warnings.set(path, message, { forMs: DAMAGE_WARNING_MS });
    return absent;
  }
}

async function write(path: string, text: string): Promise<void> {
  try {
    await replaceFile(path, `${text}\n`);
  } catch (cause) {
    throw unusable(path, `cannot be written (${errorCode(cause) ?? String(cause)})`, cause);
  }
}

const SAVE_EVERY_MS = 60_000;

/**
 * Creates a deferred writer for a non-essential state file. Call the returned function after each change, and the file
 * is saved within `withinMs` or when the node stops.
 */
export function createSaver(
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  lifecycle: Lifecycle,
  {
    path,
    what,
    content,
    withinMs = SAVE_EVERY_MS,
  }: { path: string; what: string; content: () => unknown; withinMs?: number },
): () => void {
  let cancelSave: (() => void) | undefined;
  let saving: Promise<void> = Promise.resolve();
  const save = (): void => {
    cancelSave?.();
    cancelSave = undefined;
    saving = saving
      .then(() => replaceFile(path, `${JSON.stringify(content())}\n`))
      .catch((error: unknown) => logger.warn('cannot save a state file', { path, error }));
  };
  lifecycle.onClose(what, async () => {
    if (cancelSave) save();
    await saving;
  });
  return () => {
    if (!lifecycle.signal.aborted) cancelSave ??= clock.after(withinMs, save);
  };
}

function unusable(path: string, what: string, cause: unknown): DaemonError {
  return new DaemonError(
    'DAEMON_DIRECTORY_UNUSABLE',
    `${path} ${what}. The Quarry user must own the file and its directory`,
    { cause, details: { path } },
  );
}
