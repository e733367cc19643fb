// What libp2p does for each small message, and need not: with its real streams, and a real socket.
import { once } from 'node:events';
import { connect, createServer, Socket } from 'node:net';
import type { AddressInfo } from 'node:net';
import { StreamState, YamuxStream } from '@libp2p/yamux/stream';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { joinWrites, spareErrors } from '../src/cluster-noise.ts';
import { spareWindowUpdates } from '../src/create-libp2p-node.ts';
import { startNode, startPair } from './nodes.ts';

const WINDOW = 256 * 1024;
/** Of libp2p: says nothing. */
const log: object = Object.assign(() => {}, { error() {}, trace() {}, newScope: () => log });

describe('credit for more data', () => {
  /** A stream that has been established, and how much credit it gave back, frame by frame. */
  function openStream(state: StreamState = StreamState.Established) {
    const credits: number[] = [];
    const stream = new YamuxStream({
      id: '1',
      streamId: 1,
      state,
      direction: 'inbound',
      log: log as never,
      getRTT: () => -1,
      sendFrame({ length }) {
        credits.push(length);
        return true;
      },
    });
    const receive = (bytes: number): void =>
      stream.handleData({
        header: { type: 0, flag: 0, streamID: 1, length: bytes },
        data: new Uint8Array(bytes) as never, // a list of arrays, or one
      });
    return { receive, credits };
  }

  test('is given when half of it is used, all at once', () => {
    spareWindowUpdates();
    const { receive, credits } = openStream();
    for (let i = 0; i < 127; i += 1) receive(1024);
    expect(credits).toEqual([]);
    receive(1024);
    expect(credits).toEqual([WINDOW / 2]);
    receive(WINDOW);
    expect(credits).toEqual([WINDOW / 2, WINDOW]);
  });

  test('leaves at once with the frame that accepts a stream', () => {
    spareWindowUpdates();
    const { receive, credits } = openStream(StreamState.SYNReceived);
    receive(100);
    expect(credits).toEqual([100]);
  });
});

describe('what is written in one go', () => {
  async function connected(): Promise<[Socket, Socket]> {
    const server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const client = connect((server.address() as AddressInfo).port, '127.0.0.1');
    const [accepted] = (await once(server, 'connection')) as [Socket];
    onTestFinished(() => {
      client.destroy();
      accepted.destroy();
      server.close();
    });
    return [client, accepted];
  }

  test('leaves in one go, in order, and the next after it', async () => {
    const [client, accepted] = await connected();
    const write = vi.spyOn(client, '_write');
    const writev = vi.fn(client._writev?.bind(client));
    Object.assign(client, { _writev: writev });
    joinWrites({ socket: client });
    for (const text of ['length', ' and', ' message']) client.write(text);
    await new Promise((resolve) => client.write('.', resolve));
    expect([write.mock.calls.length, writev.mock.calls.length]).toEqual([0, 1]);
    client.end(' Next.');
    let heard = '';
    for await (const part of accepted) heard += String(part);
    expect(heard).toBe('length and message. Next.');
  });

  test('is what nodes say to each other', async () => {
    const cork = vi.spyOn(Socket.prototype, 'cork');
    onTestFinished(() => cork.mockRestore());
    const [one, other] = [await startNode(), await startNode()];
    await one.dial(other.peerId, other.addresses());
    expect(cork).toHaveBeenCalled();
  });

  test('a connection without a socket is left as it is', () => expect(() => joinWrites({})).not.toThrow());
});

describe('reading from a connection', () => {
  test('makes Noise throw no errors', async () => {
    const [one, other] = await startPair();
    other.handle('echo', { maxRequestBytes: 10 }, async (request) => request.bytes);
    let errors = 0;
    const counting = new Proxy(RangeError, {
      construct(target, args) {
        if (String(args[0]).includes('int16BE')) errors += 1;
        return new target(...args);
      },
      apply(target, _this, args) {
        if (String(args[0]).includes('int16BE')) errors += 1;
        return target(...args);
      },
    });
    vi.stubGlobal('RangeError', counting);
    onTestFinished(() => void vi.unstubAllGlobals());
    await one.call(other.peerId, 'echo', new Uint8Array(1), { maxBytes: 10 });
    expect(errors).toBe(0);
  });

  test('without a decoder is left as it is', () => expect(spareErrors({ connection: {} })).toEqual({ connection: {} }));
});
