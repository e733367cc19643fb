import { once } from 'node:events';
import { createServer, Socket, type Server } from 'node:net';
import { randomUUID } from 'node:crypto';
import { silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createWriterClient } from '../src/writer/writer-client.ts';
import { createWriterServer } from '../src/writer/writer-server.ts';
import type { DiskWriter } from '../src/writer/disk-writer.ts';

const placement = { image: 'image', name: 'name', isLazy: false, rawBytes: 512, request: 'req-nova' };
const { signal } = new AbortController();

async function listen(server: Server): Promise<string> {
  const socketPath = `\0${randomUUID()}`;
  await once(server.listen(socketPath), 'listening');
  onTestFinished(() => void server.close());
  return socketPath;
}

test('times out a call to a frozen disk writer', async () => {
  const socketPath = await listen(createServer((socket) => socket.resume()));
  const placing = createWriterClient({ socketPath, silenceMs: 20 }).place(placement, { signal });
  await expect(placing).rejects.toMatchObject({ code: 'WRITER_UNREACHABLE' });
});

test('waits for a frozen disk writer once Nova can no longer fall back', async () => {
  using connect = vi.spyOn(Socket.prototype, 'connect');
  const server = createServer();
  const connected = once(server, 'connection');
  const built = Promise.withResolvers<void>();
  const writer = createWriterClient({ socketPath: await listen(server), silenceMs: 600_000 });
  const placing = writer.place(placement, { signal, onBuilt: built.resolve });
  const [socket] = (await connected) as [Socket];
  await once(socket, 'data');
  const [client] = connect.mock.contexts as Socket[];
  expect(client?.timeout).toBe(600_000);
  socket.write('HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nbuilt\n');
  await built.promise;
  expect(client?.timeout).toBe(0);
  socket.end('{}');
  await expect(placing).resolves.toBeUndefined();
});

test('sends heartbeats before and after the disk is built, without corrupting the response', async () => {
  const awaitHeartbeats = async (): Promise<void> => {
    const [socket] = await connected;
    const earlierBytes = socket.bytesWritten;
    await expect.poll(() => socket.bytesWritten).toBeGreaterThan(earlierBytes + 60);
  };
  const place: DiskWriter['place'] = async (_, options) => {
    await awaitHeartbeats();
    options?.onBuilt?.();
    await awaitHeartbeats();
  };
  const server = createWriterServer({ place } as DiskWriter, silentLogger, 1);
  const connected = once(server, 'connection');
  let builtCount = 0;
  const onBuilt = (): void => void (builtCount += 1);
  await createWriterClient({ socketPath: await listen(server) }).place(placement, { signal, onBuilt });
  expect(builtCount).toBe(1);
});
