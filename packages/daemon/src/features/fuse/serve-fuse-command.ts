/** Provides the FUSE server with its settings and logger. */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { runFuseServer } from '@quarry/files/run-fuse-server';
import type { FuseSettings } from '@quarry/files/run-fuse-server';
import { findUnsupportedFileSystem } from '@quarry/nova/host';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { findUser } from '../../common/find-user.ts';
import { novaSectionOf } from '../../config/nova-section.ts';

const LOG = { level: 'info', format: 'auto' } as const;

export async function serveFuseCommand({ clock, signal, config }: Session, user: string | undefined): Promise<void> {
  const readSettings = (): FuseSettings => {
    const all = config();
    const { node, control } = all;
    const { uid, gid } = user === undefined ? statSync(node.dataDirectory) : findUser(user);
    return {
      instancesPath: novaSectionOf(all).instancesPath,
      controlSocket: control.socket,
      user: { uid, gid },
    };
  };
  const findUnsupportedReason = (instancesPath: string): Promise<string | undefined> =>
    findUnsupportedFileSystem({ instancesPath, baseDirectory: join(instancesPath, '_base') });
  await runFuseServer({ clock, logger: createLog(LOG), readSettings, findUnsupportedReason }, { signal });
}
