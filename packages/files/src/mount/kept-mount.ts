/**
 * A mount that outlives its server process. systemd holds the /dev/fuse descriptor and the journal in the service's
 * file descriptor store and passes both to the next process, while readers block. Without systemd, the mount is lost
 * when the process exits, and readers receive an error.
 */
import { closeSync, existsSync } from 'node:fs';
import { basename } from 'node:path';
import process from 'node:process';
import { CodedError, messageOf, parseListenFds } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { notifySystemd } from '@quarry/runtime/linux';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { createFuseJournal, openFuseJournal } from '../fuse/fuse-journal.ts';
import type { FuseJournal } from '../fuse/fuse-journal.ts';
import { mountFuse } from '../fuse/fuse-mount.ts';
import { serveFuse } from '../fuse/serve-fuse.ts';
import { openLazyDirectory } from './lazy-directory.ts';
import { createRangeClient } from './range-client.ts';
import { openReaderTable } from './reader-table.ts';

const SWEEP_EVERY_MS = 2000;

type MountErrorCode =
  /** Mounting requires Linux, root, /dev/fuse, and an instances directory on a local file system with POSIX ACLs. */
  | 'MOUNT_UNUSABLE'
  /** Another process is already serving the lazy files. */
  | 'MOUNT_EXISTS';

export class MountError extends CodedError<MountErrorCode> {}

/**
 * What a mount serves. A successor process reads this from the journal, so it needs neither the settings nor the
 * daemon.
 */
export interface MountSource {
  /** The lazy file directory. */
  readonly directory: string;
  /** The daemon's socket for range reads. */
  readonly socket: string;
  /** The daemon's user, with whose permissions the FUSE server reads files. */
  readonly user: { readonly uid: number; readonly gid: number };
}

const sourceSchema = v.looseObject({
  directory: v.string(),
  socket: v.string(),
  user: v.object({ uid: v.number(), gid: v.number() }),
});

export interface KeptMount {
  readonly source: MountSource;
  readonly device: number;
  readonly journal: FuseJournal;
}

export const isUnderSystemd = (): boolean => (process.env.NOTIFY_SOCKET ?? '') !== '';

export function notify(message: string, fd?: number): void {
  if (isUnderSystemd()) notifySystemd(process.env.NOTIFY_SOCKET ?? '', message, { fd, mayBlock: true });
}

/** @throws MountError MOUNT_UNUSABLE */
export function checkHostSupport(): void {
  if (process.platform !== 'linux') throw new MountError('MOUNT_UNUSABLE', 'lazy files require Linux');
  if (process.getuid?.() !== 0)
    throw new MountError('MOUNT_UNUSABLE', 'mounting requires root: run this command with sudo');
  if (!existsSync('/dev/fuse')) throw new MountError('MOUNT_UNUSABLE', '/dev/fuse is missing: run "modprobe fuse"');
}

/**
 * Takes over the mount from this service's previous process, if there is one. systemd discards the descriptor of a
 * mount that was unmounted.
 */
export function inheritMount(): KeptMount | undefined {
  const inherited = parseListenFds(process.env, process.pid);
  const [device, journalFd] = ['fuse', 'journal'].map((wanted) => inherited.find(({ name }) => name === wanted)?.fd);
  if (device !== undefined && journalFd !== undefined) {
    const journal = openFuseJournal(journalFd);
    return { source: fromJson(sourceSchema, 'the mount journal')(journal.note), device, journal };
  }
  for (const { fd } of inherited) closeSync(fd);
  forgetMount();
  return undefined;
}

function forgetMount(): void {
  for (const name of ['fuse', 'journal']) notify(`FDSTOREREMOVE=1\nFDNAME=${name}`);
}

/** @throws MountError MOUNT_UNUSABLE */
export function createMount(path: string, source: MountSource): KeptMount {
  const journalFd = createFuseJournal(JSON.stringify(source));
  let device: number;
  try {
    device = mountFuse(path, 'quarry');
  } catch (cause) {
    const advice = 'This process requires CAP_SYS_ADMIN and access to /dev/fuse';
    throw new MountError('MOUNT_UNUSABLE', `cannot mount ${basename(path)}: ${messageOf(cause)}. ${advice}`, { cause });
  }
  notify('FDSTORE=1\nFDNAME=journal', journalFd);
  notify('FDSTORE=1\nFDNAME=fuse', device);
  return { source, device, journal: openFuseJournal(journalFd) };
}

/** Serves the files in `directory` at `path` until the file system is unmounted or the signal is aborted. */
export async function serveMount(
  { clock, logger, onSweep }: { readonly clock: Clock; readonly logger: Logger; readonly onSweep?: () => void },
  { source, device, journal }: KeptMount,
  { directory, path, signal }: Abortable & { readonly directory: string; readonly path: string },
): Promise<void> {
  const daemon = createRangeClient(source.socket);
  const readers = await openReaderTable({ clock, journal }, { directory, path });
  const saveReaders = (): void =>
    void readers
      .save()
      .catch((error: unknown) => logger.warn('cannot write the report of lazy file readers', { error }));
  const onReadFailed = (node: number, thread: number): void => {
    readers.noteFailure(node, thread);
    saveReaders();
  };
  const files = openLazyDirectory({ clock, logger, daemon, directory, salt: journal.salt });
  const sweep = (): void => {
    cancelSweep = clock.after(SWEEP_EVERY_MS, sweep);
    saveReaders();
    try {
      notify('WATCHDOG=1');
      onSweep?.();
      files.sweep(new Set(journal.handles.rows().map(([, [node]]) => node)));
    } catch (error) {
      logger.warn('cannot clean up the lazy file directory', { error });
    }
  };
  let cancelSweep = clock.after(0, sweep);
  notify('READY=1');
  try {
    await serveFuse({ device, journal, files, clock, logger, onReadFailed }, { signal });
    forgetMount();
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    cancelSweep();
  }
}
