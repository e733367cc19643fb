import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net';
import type { Readable } from 'node:stream';
import { setImmediate } from 'node:timers/promises';
import { systemClock } from '@quarry/runtime';
import { afterEach, describe, expect, test } from 'vitest';
import { createShapedLink, type ShapedLink } from '../src/system/shaped-link.ts';

const MIB = 1024 * 1024;
const closers: (() => unknown)[] = [];

afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

/** Starts a test server. The returned `sockets` array collects the connections that it accepts. */
async function listen(serve: (socket: Socket) => void): Promise<{ port: number; sockets: Socket[]; server: Server }> {
  const sockets: Socket[] = [];
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    socket.on('error', () => {});
    sockets.push(socket);
    serve(socket);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  closers.push(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  return { port: (server.address() as AddressInfo).port, sockets, server };
}

async function linkTo(targets: readonly number[], rateBytesPerSecond = 10e9): Promise<ShapedLink> {
  const link = await createShapedLink({ clock: systemClock }, { rateBytesPerSecond, targets });
  closers.push(() => link.close());
  return link;
}

async function dial(port: number | undefined): Promise<Socket> {
  const socket = connect({ port: port ?? 0, host: '127.0.0.1', allowHalfOpen: true });
  closers.push(() => socket.destroy());
  await once(socket, 'connect');
  return socket;
}

async function readAll(stream: Readable): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const part of stream.iterator({ destroyOnReturn: false })) parts.push(part as Buffer);
  return Buffer.concat(parts);
}

async function until(isTrue: () => boolean): Promise<void> {
  while (!isTrue()) await setImmediate();
}

/** Returns bytes that vary with their position, so that lost, duplicated or reordered bytes are detected. */
function pattern(bytes: number): Buffer {
  const words = new Uint32Array(Math.ceil(bytes / 4));
  for (let i = 0; i < words.length; i += 1) words[i] = Math.imul(i, 2654435761);
  return Buffer.from(words.buffer, 0, bytes);
}

describe('shaped link', () => {
  test('forwards bytes unchanged in both directions and counts them', async () => {
    const { port } = await listen((socket) => socket.pipe(socket));
    const link = await linkTo([port]);
    const socket = await dial(link.ports[0]);
    const sent = pattern(5 * MIB + 3);
    const received = readAll(socket);
    socket.end(sent);
    expect((await received).equals(sent)).toBe(true);
    expect(link.stats()).toMatchObject({ connections: 1, downstreamBytes: sent.length });
    await until(() => link.stats().openConnections === 0);
  });

  test("keeps forwarding the target's data after the client half-closes the connection", async () => {
    const { port } = await listen((socket) => {
      socket.resume();
      socket.once('end', () => socket.end('only after your end'));
    });
    const link = await linkTo([port]);
    const socket = await dial(link.ports[0]);
    socket.end('request');
    expect((await readAll(socket)).toString()).toBe('only after your end');
  });

  test("forwards the target's half-close to the client, which can still send data", async () => {
    const { port, sockets } = await listen((socket) => socket.end('done'));
    const link = await linkTo([port]);
    const socket = await dial(link.ports[0]);
    expect((await readAll(socket)).toString()).toBe('done');
    const late = readAll(sockets[0] as Socket);
    socket.end('still here');
    expect((await late).toString()).toBe('still here');
  });

  test('resets the client when the target resets, so that truncated data is detected', async () => {
    const { port } = await listen((socket) => socket.write('half', () => socket.resetAndDestroy()));
    const link = await linkTo([port]);
    const socket = await dial(link.ports[0]);
    await expect(readAll(socket)).rejects.toMatchObject({ code: 'ECONNRESET' });
  });

  test('resets the target when the client resets', async () => {
    const { port, sockets } = await listen(() => {});
    const link = await linkTo([port]);
    const socket = await dial(link.ports[0]);
    await until(() => sockets.length === 1);
    const hadError = new Promise((resolve) => (sockets[0] as Socket).once('close', resolve));
    (sockets[0] as Socket).resume();
    socket.resetAndDestroy();
    expect(await hadError).toBe(true);
    await until(() => link.stats().openConnections === 0);
  });

  test('resets the client if the target is not listening', async () => {
    const { port, server } = await listen(() => {});
    server.close();
    const link = await linkTo([port]);
    const socket = await dial(link.ports[0]);
    await expect(readAll(socket)).rejects.toMatchObject({ code: 'ECONNRESET' });
    await until(() => link.stats().openConnections === 0);
  });

  test('applies one rate limit across all connections', async () => {
    const size = 3 * MIB;
    const { port } = await listen((socket) => socket.end(pattern(size)));
    const rate = 20e6;
    const link = await linkTo([port, port], rate);
    const startedAtMs = performance.now();
    const sockets = await Promise.all([dial(link.ports[0]), dial(link.ports[1])]);
    const bodies = await Promise.all(sockets.map(readAll));
    const tookMs = performance.now() - startedAtMs;
    expect(bodies.map((body) => body.length)).toEqual([size, size]);
    // An idle link allows a burst of 10 ms at its rate.
    expect(tookMs).toBeGreaterThan(((2 * size) / rate) * 1000 - 11);
    expect(link.stats().downstreamBytes).toBe(2 * size);
  });

  test('resets all connections and frees the ports when the link is closed', async () => {
    const { port } = await listen((socket) => void socket.write(pattern(4 * MIB)));
    const link = await linkTo([port], 1e6);
    const sockets = await Promise.all([dial(link.ports[0]), dial(link.ports[0])]);
    const bodies = sockets.map(readAll);
    await until(() => link.stats().openConnections === 2);
    const allEnded = Promise.allSettled(bodies);
    await link.close();
    for (const body of await allEnded) expect(body).toMatchObject({ status: 'rejected' });
    const again = createServer().listen(link.ports[0], '127.0.0.1');
    await once(again, 'listening');
    again.close();
  });
});
