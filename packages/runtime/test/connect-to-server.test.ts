import { randomUUID } from 'node:crypto';
import dns from 'node:dns/promises';
import { once } from 'node:events';
import { connect, createServer, type AddressInfo } from 'node:net';
import { setTimeout } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { expect, onTestFinished, test, vi } from 'vitest';
import { connectToServer } from '../src/connect-to-server.ts';

const SLOW = '127.0.0.1';
const OTHER = '127.0.0.2';
const BLOCKED_LISTENER = `
  const { parentPort, workerData } = require('node:worker_threads');
  const server = require('node:net').createServer().listen({ host: '${SLOW}', port: 0, backlog: 1 }, () => {
    parentPort.postMessage(server.address().port);
    Atomics.wait(workerData, 0, 0);
  });`;

/** Starts a server whose accept queue is full, so that the kernel drops each SYN until `resume` is called. */
async function startSlowServer(): Promise<{ readonly port: number; readonly resume: () => void }> {
  const gate = new Int32Array(new SharedArrayBuffer(4));
  const worker = new Worker(BLOCKED_LISTENER, { eval: true, workerData: gate, execArgv: [] });
  const [port] = (await once(worker, 'message')) as [number];
  const queued = [connect(port, SLOW), connect(port, SLOW)];
  onTestFinished(async () => {
    for (const socket of queued) socket.destroy();
    await worker.terminate();
  });
  await Promise.all(queued.map((socket) => once(socket, 'connect')));
  const resume = (): void => {
    Atomics.store(gate, 0, 1);
    Atomics.notify(gate, 0);
  };
  return { port, resume };
}

/** Returns a server whose name resolves to `SLOW` and then `OTHER`. */
function serverAt(port: number): { readonly url: URL } {
  const addresses = [SLOW, OTHER].map((address) => ({ address, family: 4 }));
  const spy = vi.spyOn(dns, 'lookup').mockResolvedValue(addresses as never);
  onTestFinished(() => spy.mockRestore());
  return { url: new URL(`http://${randomUUID()}.test:${port}`) };
}

test('waits for a slow handshake if the other address is unreachable', async () => {
  const { port, resume } = await startSlowServer();
  const [socket] = await Promise.all([connectToServer(serverAt(port), {}), setTimeout(600).then(resume)]);
  expect(socket.remoteAddress).toBe(SLOW);
  socket.destroy();
});

test('uses the second address while the first does not respond', async () => {
  const { port } = await startSlowServer();
  const other = createServer().listen(port, OTHER);
  onTestFinished(() => void other.close());
  await once(other, 'listening');
  const socket = await connectToServer(serverAt(port), {});
  expect(socket.remoteAddress).toBe(OTHER);
  socket.destroy();
});

test('rejects with the socket error if all addresses fail', async () => {
  const closed = createServer().listen(0, SLOW);
  await once(closed, 'listening');
  const { port } = closed.address() as AddressInfo;
  await once(closed.close(), 'close');
  await expect(connectToServer(serverAt(port), {})).rejects.toMatchObject({ code: 'ECONNREFUSED' });
});

test("rejects with the signal's reason while a handshake is pending", async () => {
  const { port } = await startSlowServer();
  const signal = AbortSignal.timeout(300);
  await expect(connectToServer(serverAt(port), { signal })).rejects.toMatchObject({ name: 'TimeoutError' });
});
