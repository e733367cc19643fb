import { closeSync } from 'node:fs';
import { callLibc, sendMessage } from '@quarry/runtime/linux';

const AF_UNIX = 1;
const SOCK_DGRAM = 2;

/**
 * Sends an sd_notify(3) message, and optionally the file descriptor `fd`, to the socket at `address` (NOTIFY_SOCKET).
 * The `systemd-notify` program cannot be used, because it only supports sending descriptors since systemd 254.
 */
export function notifySystemd(address: string, message: string, fd?: number): void {
  const name = Buffer.from(`\0\0${address.replace(/^@/, '\0')}`);
  name.writeUInt16LE(AF_UNIX);
  const socket = callLibc('int socket(int, int, int)', AF_UNIX, SOCK_DGRAM, 0);
  try {
    sendMessage(socket, { data: Buffer.from(message), fd, address: name });
  } finally {
    closeSync(socket);
  }
}
