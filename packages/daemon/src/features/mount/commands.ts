/** Connects `quarry files` and `quarry mount` to the settings, the terminal and the daemon. */
import { lstatSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import { mountsDirectory, type MountedFile } from '@quarry/files/protocol';
import { runFiles } from '@quarry/files/run-files';
import type { FilesSettings } from '@quarry/files/run-files';
import { errorCode, formatBytes } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { findUser } from '../../common/find-user.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { freeMounted, openMounted } from './api.ts';
import { freePath } from './free-path.ts';

const LOG = { level: 'info', format: 'auto' } as const;

export async function serveFiles({ clock, signal, config }: Session, user: string | undefined): Promise<void> {
  const readSettings = (): FilesSettings => {
    const all = config();
    const { node, control } = all;
    const { uid, gid } = user === undefined ? statSync(node.dataDirectory) : findUser(user);
    return {
      instancesPath: novaSectionOf(all).instancesPath,
      controlSocket: control.socket,
      user: { uid, gid },
    };
  };
  await runFiles({ clock, logger: createLog(LOG), readSettings }, { signal });
}

export async function mountImage(
  session: Session,
  request: { readonly image: string; readonly path: string; readonly timeoutMs: number },
): Promise<void> {
  const { clock, signal, send, terminal } = session;
  // `quarry files` runs on every host, and must not load the libraries of this module.
  const { runMount } = await import('@quarry/files/run-mount');
  const onMounted = ({ image, bytes, isKept, isRestored, earlier }: MountedFile, path: string): void => {
    terminal.result(
      { image, path, bytes },
      (displayed) =>
        `${displayed.path} is the raw disk of ${request.image} (${formatBytes(displayed.bytes)}). Ctrl-C unmounts it.`,
    );
    if (earlier === 'other') terminal.note('This path had another disk before. Do not use the overlays of that disk.');
    const version = earlier === 'same' ? 'the version that it had before' : 'this version';
    terminal.note(`The path keeps ${version} until "quarry free-mount ${path}".`);
    if (isRestored) terminal.note('This host has lost the owner and mode of the path. Only root can read it now.');
    if (!isKept) terminal.note('Do not delete the image until its download is complete: no seeder keeps a copy.');
  };
  await runMount(
    {
      clock,
      logger: createLog(LOG),
      open: (path, lastName) => send(openMounted, { ...request, path, lastName }),
      free: (path) => free(session, path),
      findSocket: () => session.config().control.socket,
      findUser: () => findUserAt(session.config().control.socket),
      onMounted,
    },
    request.path,
    { signal },
  );
}

/** The owner of the directory could put another user's file in place of the socket, and so choose that user's rights. */
function findUserAt(socket: string): { readonly uid: number; readonly gid: number } {
  const directory = statSync(dirname(socket));
  return directory.uid === 0 ? lstatSync(socket) : directory;
}

export async function freeMount(session: Session, path: string): Promise<void> {
  const { clearMountPath } = await import('@quarry/files/run-mount');
  if (!(await clearMountPath(path, (realPath) => free(session, realPath))))
    throw new DaemonError('DAEMON_MOUNT_NOT_FOUND', `no disk is kept for ${path}. "quarry status" lists the mounts`);
  session.terminal.result({ path }, () => `Freed ${path}. The next mount there gets the current version.`);
}

/** Also works without the daemon, because a kept mount stops the removal of Quarry. */
async function free({ send, config }: Session, path: string): Promise<boolean> {
  const { wasKept } = await send(freeMounted, { path }).catch((error: unknown) => {
    if (errorCode(error) !== 'CONTROL_NO_DAEMON') throw error;
    return freePath(mountsDirectory(config().node.dataDirectory), path);
  });
  return wasKept;
}
