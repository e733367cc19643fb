import { createHash } from 'node:crypto';
import { resolve } from 'node:path';
import { makeDirectory } from '@quarry/runtime';

const DIRECTORY = '/run/quarry';

/**
 * Returns the fallback location for a file that cannot be created in the data directory. /run is in memory, and only
 * root and the Quarry user can create entries at this location, so no other user can plant a file there.
 */
export function fallbackPath(path: string): string {
  return `${DIRECTORY}/spare-${createHash('sha256').update(resolve(path)).digest('hex').slice(0, 24)}`;
}

/** Creates the fallback directory. Other users cannot write to it, regardless of the umask. */
export function makeFallbackDirectory(): Promise<void> {
  return makeDirectory(DIRECTORY, { mode: 0o755 });
}

/**
 * Returns the paths at which a daemon may listen: the configured `control.socket`, a fallback that is used if that
 * socket's disk fails, and a temporary socket that is used while startup waits for the disk.
 */
export function controlSockets(socket: string): readonly [usual: string, spare: string, starting: string] {
  return [socket, fallbackPath(socket), `${fallbackPath(socket)}.starting`];
}
