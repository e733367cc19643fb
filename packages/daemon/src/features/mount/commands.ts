/** Connects `quarry files` and `quarry mount` to the settings, the terminal and the daemon. */
import { lstatSync, statSync } from 'node:fs';
import type { MountedFile } from '@quarry/files/protocol';
import { runFiles } from '@quarry/files/run-files';
import type { FilesSettings } from '@quarry/files/run-files';
import { formatBytes } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { findUser } from '../../common/find-user.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { openMounted, releaseMounted } from './api.ts';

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
  const { RELEASE_WITHIN_MS, runMount } = await import('@quarry/files/run-mount');
  const onMounted = ({ image, bytes, isKept }: MountedFile, path: string): void => {
    terminal.result(
      { image, path, bytes },
      (displayed) =>
        `${displayed.path} is the raw disk of ${request.image} (${formatBytes(displayed.bytes)}). Ctrl-C unmounts it.`,
    );
    if (!isKept)
      terminal.note('Do not delete the image while "quarry status" lists this file: no seeder keeps a copy.');
  };
  session.stopLater(RELEASE_WITHIN_MS);
  await runMount(
    {
      clock,
      logger: createLog(LOG),
      open: (path) => send(openMounted, { ...request, path }),
      release: (path, options) => send(releaseMounted, { path }, options),
      findUser: () => lstatSync(session.config().control.socket),
      onMounted,
    },
    request.path,
    { signal },
  );
}
