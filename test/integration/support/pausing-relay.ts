import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';

/** A TCP relay that pauses the first upload at a given byte, so that a test can inject a fault at an exact point. */
export interface PausingRelay {
  readonly url: string;
  /**
   * Resolves when the upload is paused. Until `release` is called, the client receives neither a response nor a reset.
   */
  readonly held: Promise<void>;
  /** Resumes the upload, or resets its connection. */
  release(how?: 'reset'): void;
  close(): void;
}

const LAST_CHUNK = '\r\n0\r\n\r\n';

/** @param atBytes number of request bytes to forward before pausing. With Infinity, only the response is held back. */
export async function startPausingRelay(port: number, atBytes: number): Promise<PausingRelay> {
  const held = Promise.withResolvers<void>();
  const released = Promise.withResolvers<'reset' | undefined>();
  const sockets = new Set<Socket>();
  let isPaused = false;
  const afterPause = (run: () => void): void => (isPaused ? void released.promise.then(run) : run());

  const relay = async (client: Socket, server: Socket): Promise<void> => {
    let leftBytes: number | undefined;
    let tail = '';
    for await (const block of client as AsyncIterable<Buffer>) {
      if (!isPaused && block.toString('latin1', 0, 4) === 'PUT ') leftBytes = atBytes;
      const forwarded = block.subarray(0, leftBytes);
      tail = (tail + block.subarray(-LAST_CHUNK.length).toString('latin1')).slice(-LAST_CHUNK.length);
      const isFaultPoint = leftBytes !== undefined && (leftBytes <= block.length || tail === LAST_CHUNK);
      isPaused ||= isFaultPoint;
      await new Promise((resolve) => server.write(forwarded, resolve));
      if (leftBytes !== undefined) leftBytes -= forwarded.length;
      if (!isFaultPoint) continue;
      leftBytes = undefined;
      held.resolve();
      await released.promise.then((how) => {
        if (how === 'reset') client.resetAndDestroy();
        else server.write(block.subarray(forwarded.length));
      });
    }
  };
  const listener = createServer((client) => {
    const server = connect(port, '127.0.0.1');
    for (const socket of [client, server]) sockets.add(socket.on('error', () => {}));
    server.on('data', (block: Buffer) => afterPause(() => client.write(block)));
    server.on('close', () => afterPause(() => client.destroy()));
    void relay(client, server)
      .catch(() => {}) // the client's connection was reset
      .finally(() => server.destroy());
  }).listen(0, '127.0.0.1');
  await once(listener, 'listening');
  return {
    url: `http://127.0.0.1:${(listener.address() as AddressInfo).port}`,
    held: held.promise,
    release: (how) => released.resolve(how),
    close() {
      listener.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}
