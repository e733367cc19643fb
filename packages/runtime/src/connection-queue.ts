import type { Socket } from 'node:net';

/**
 * A queue of accepted connections that are not being read yet. Source addresses are served round-robin, so a host with
 * many connections only delays itself.
 */
export interface ConnectionQueue<T> {
  readonly size: number;
  /**
   * Queues a connection. If the queue is full, drops the newest connection of the address with the most queued
   * connections.
   */
  add(socket: Socket, value: T): void;
  take(): readonly [Socket, T] | undefined;
}

export function createConnectionQueue<T>(maxWaiting: number): ConnectionQueue<T> {
  const queues = new Map<string, (readonly [Socket, T])[]>();
  let size = 0;
  return {
    get size() {
      return size;
    },
    add(socket, value) {
      // Treat all loopback addresses as one, because a local process can choose from millions of them.
      const address = (socket.remoteAddress ?? '').replace(/^(::ffff:)?127\..*/, '::1');
      let longest = queues.get(address) ?? [];
      queues.set(address, longest);
      longest.push([socket, value]);
      if (size < maxWaiting) return void (size += 1);
      let loser = address;
      for (const [other, queue] of queues)
        if (queue.length > longest.length) {
          loser = other;
          longest = queue;
        }
      longest.pop()?.[0].destroy();
      if (longest.length === 0) queues.delete(loser);
    },
    take() {
      for (const [address, queue] of queues) {
        queues.delete(address);
        if (queue.length > 1) queues.set(address, queue);
        size -= 1;
        return queue.shift();
      }
      return undefined;
    },
  };
}
