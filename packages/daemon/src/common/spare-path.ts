import { createHash } from 'node:crypto';
import { resolve } from 'node:path';
import { makeDirectory } from '@quarry/runtime';

const DIRECTORY = '/run/quarry';

/**
 * The place of a file that cannot be in the data directory. /run is in memory, and only root and the user of Quarry can
 * create names below it, so no other user can put a file of its own there.
 */
export function sparePath(path: string): string {
  return `${DIRECTORY}/spare-${createHash('sha256').update(resolve(path)).digest('hex').slice(0, 24)}`;
}

/** Other users cannot write to it, whatever the umask is. */
export function makeSpareDirectory(): Promise<void> {
  return makeDirectory(DIRECTORY, { mode: 0o755 });
}

/** Where a daemon listens: at `control.socket`, elsewhere if that disk fails, or while its start waits for the disk. */
export function controlSockets(socket: string): readonly [usual: string, spare: string, starting: string] {
  return [socket, sparePath(socket), `${sparePath(socket)}.starting`];
}
