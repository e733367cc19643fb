/** Lets a connection move to another thread. Node itself passes sockets only to other processes. See fcntl(2). */
import type { Socket } from 'node:net';
import { callLibc } from './libc.ts';

const F_DUPFD_CLOEXEC = 1030;

/**
 * Returns a second descriptor of an open socket. The connection stays open until both are closed. The caller owns the
 * descriptor, and any thread can pass it to `new Socket({ fd })`.
 * @throws Error with the `code` of the system. EBADF: the socket is closed.
 */
export function duplicateSocket(socket: Socket): number {
  // Node does not document this field. A test checks it.
  const fd = (socket as { _handle?: { fd?: number } | null })._handle?.fd ?? -1;
  return callLibc('int fcntl(int, int, long)', fd, F_DUPFD_CLOEXEC, 0);
}
