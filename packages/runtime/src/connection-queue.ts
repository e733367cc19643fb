import type { Socket } from 'node:net';

/** Connections that are not read yet. Addresses take turns, so a host with many connections only delays itself. */
export interface ConnectionQueue<T> {
  readonly size: number;
  /** If the queue is full, the address with the most connections loses its newest one. */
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
      // A local process can choose among millions of loopback addresses, so they count as one.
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
