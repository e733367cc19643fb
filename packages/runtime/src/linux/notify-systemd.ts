import { closeSync, constants } from 'node:fs';
import { callLibc } from './libc.ts';
import { sendMessage } from './pass-descriptors.ts';

const AF_UNIX = 1;
const SOCK_DGRAM = 2;

/**
 * Sends an sd_notify(3) message, and optionally the file descriptor `fd`, to the socket at `address` (NOTIFY_SOCKET).
 * If systemd's queue is full, blocks the thread with `mayBlock`, and otherwise throws EAGAIN.
 */
export function notifySystemd(
  address: string,
  message: string,
  { fd, mayBlock = false }: { readonly fd?: number | undefined; readonly mayBlock?: boolean } = {},
): void {
  const name = Buffer.from(`\0\0${address.replace(/^@/, '\0')}`);
  name.writeUInt16LE(AF_UNIX);
  const socket = callLibc('int socket(int, int, int)', AF_UNIX, SOCK_DGRAM | (mayBlock ? 0 : constants.O_NONBLOCK), 0);
  try {
    sendMessage(socket, { data: Buffer.from(message), fd, address: name });
  } finally {
    closeSync(socket);
  }
}
