import { once } from 'node:events';
import { connect } from 'node:net';
import type { Socket } from 'node:net';
import { userInfo } from 'node:os';
import process from 'node:process';
import { errorCode, messageOf } from '@quarry/runtime';
import { controlSockets } from '../common/fallback-path.ts';
import { ControlError } from './control-error.ts';

/**
 * Connects to the daemon at `socketPath` or one of its fallback paths. Rejects with a ControlError or the signal's
 * reason.
 */
export async function connectToDaemon(socketPath: string, signal: AbortSignal | undefined): Promise<Socket> {
  const errors: unknown[] = [];
  for (const path of controlSockets(socketPath)) {
    const socket = connect(path);
    try {
      await once(socket, 'connect', { signal });
      return socket;
    } catch (error) {
      socket.destroy();
      signal?.throwIfAborted();
      errors.push(error);
    }
  }
  throw unreachable(socketPath, errors[0]);
}

/**
 * Returns the header that identifies the user in the audit log. The name is sent as raw UTF-8 bytes, because Node.js
 * rejects header characters outside Latin-1.
 */
export function userHeader(): Readonly<Record<string, string>> {
  return { 'x-quarry-user': Buffer.from(userName()).toString('latin1') };
}

function unreachable(socketPath: string, cause: unknown): ControlError {
  const code = errorCode(cause);
  const details = { socketPath };
  if (code === 'EACCES' || code === 'EPERM') {
    return new ControlError(
      'CONTROL_FORBIDDEN',
      `${socketPath} belongs to another user. Run the command as root or as the daemon's user, or select your own daemon with --data`,
      { cause, details },
    );
  }
  if (code === 'ENOENT' || code === 'ECONNREFUSED') {
    return new ControlError(
      'CONTROL_NO_DAEMON',
      `no daemon is running (nothing is listening on ${socketPath}). If you started the daemon with --data or --socket, pass the same option here. To start the service, run "systemctl start quarry-seeder" on a seeder, or "systemctl start quarry-node" on a compute host`,
      { cause, details },
    );
  }
  return new ControlError('CONTROL_LOST', `the connection to the daemon at ${socketPath} failed: ${messageOf(cause)}`, {
    cause,
    details,
    canRetry: true,
  });
}

/** Returns this user's name or UID for the audit log. The daemon cannot verify it. */
function userName(): string {
  try {
    return userInfo().username;
  } catch {
    // In a container, the user may have no entry in /etc/passwd.
    return String(process.getuid?.() ?? '');
  }
}
