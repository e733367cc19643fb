/**
 * Lets a connection be handed to another thread. Node.js itself can only pass sockets to other processes. See fcntl(2).
 */
import type { Socket } from 'node:net';
import { duplicateDescriptor } from './libc.ts';

/**
 * Duplicates an open socket's descriptor. The connection stays open until both descriptors are closed. The caller owns
 * the new descriptor, which any thread can pass to `new Socket({ fd })`.
 * @throws Error with the system error `code`: EBADF if the socket is closed
 */
export function duplicateSocket(socket: Socket): number {
  // This Node.js field is undocumented, so a test checks that it still exists.
  const fd = (socket as { _handle?: { fd?: number } | null })._handle?.fd ?? -1;
  return duplicateDescriptor(fd);
}
