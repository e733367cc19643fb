// Tests against a host that has a valid certificate but violates the call protocol.
import type { Stream } from '@libp2p/interface';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { answerHeader, CALL_PROTOCOL, callHeader } from '../src/call-messages.ts';
import { frames } from '../src/frames.ts';
import type { NetworkOptions } from '../src/index.ts';
import { bytes, ended, startNode, startRawNode, until } from './nodes.ts';

const request = (size: number): Uint8Array => frames(callHeader.encode({ name: 'test' }), new Uint8Array(size));
const answer = (size: number): Uint8Array => frames(answerHeader.encode({ status: 'answered' }), new Uint8Array(size));
const HUGE_LENGTH = Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0x7f);

describe('malicious caller', () => {
  async function start(options: Partial<NetworkOptions> = {}, answerBytes = 1) {
    const clock = createVirtualClock();
    const [node, raw] = [await startNode(options, { clock }), await startRawNode()];
    const served: AbortSignal[] = [];
    node.handle('test', { maxRequestBytes: 100_000 }, async ({ signal }) => {
      served.push(signal);
      return new Uint8Array(answerBytes);
    });
    /** Resolves once the node has received the bytes. */
    const send = async (stream: Stream, part: Uint8Array): Promise<Stream> => {
      const before = node.traffic().receivedBytes;
      stream.send(part);
      await until(() => node.traffic().receivedBytes >= before + part.length);
      return stream;
    };
    const open = async (part: Uint8Array): Promise<Stream> => await send(await raw.open(node, CALL_PROTOCOL), part);
    return { clock, node, served, open, send };
  }

  test('resets the stream of an invalid call without invoking a handler', async () => {
    const { served, open } = await start();
    for (const invalid of [
      HUGE_LENGTH,
      new Uint8Array(9).fill(0xff),
      frames(bytes('\x0f')),
      frames(new Uint8Array(2000)),
    ])
      await ended(await open(invalid));
    await ended(await open(Buffer.concat([request(1), request(1)])));
    expect(served).toEqual([]);
  });

  test('refuses an oversized request based on its declared length, before the body is sent', async () => {
    const { open } = await start();
    const stream = await open(Buffer.concat([frames(callHeader.encode({ name: 'test' })), HUGE_LENGTH]));
    const { value } = await stream[Symbol.asyncIterator]().next();
    expect([...value.subarray()]).toEqual([...frames(answerHeader.encode({ status: 'refused' }), bytes(''))]);
  });

  test('resets the stream after ten seconds if the request trickles in byte by byte', async () => {
    const { clock, open, send } = await start();
    const stream = await open(request(1000).subarray(0, 20));
    for (let second = 1; second < 10; second += 1) {
      await clock.advance(1000);
      await send(stream, new Uint8Array(1));
    }
    await clock.advance(1000);
    await ended(stream);
  });

  test('resets the stream of a caller that does not read the response, then serves its next call', async () => {
    const { clock, node, served, open } = await start({ maxServedPerPeer: 1 }, 20e6);
    const stream = await open(request(1).subarray(0, -1));
    stream.pause();
    stream.send(new Uint8Array(1));
    await until(() => served.length === 1);
    await open(request(1));
    expect(served).toHaveLength(1);
    while (stream.status === 'open') await clock.advance(10_000).then(() => new Promise(setImmediate));
    await until(() => served.length === 2);
    expect(served[0]?.aborted).toBe(true);
    expect(node.traffic().sentBytes).toBeLessThan(10e6);
  });

  test('cancels the requests of a caller that exhausts the request memory, and still serves other peers', async () => {
    const { node, open } = await start({ maxRequestMemoryBytes: 350_000 });
    const streams: Stream[] = [];
    for (let i = 0; i < 6; i += 1) streams.push(await open(request(100_000).subarray(0, 20)));
    await Promise.all(streams.slice(0, 3).map(ended));
    const honest = await startNode();
    await honest.dial(node.peerId, node.addresses());
    await honest.call(node.peerId, 'test', new Uint8Array(100_000), { maxBytes: 1 });
    await ended(streams[3] as Stream);
    expect(streams.slice(4).map(({ status }) => status)).toEqual(['open', 'open']);
  });
});

describe('malicious responder', () => {
  async function start() {
    const clock = createVirtualClock();
    const [node, raw] = [await startNode({}, { clock }), await startRawNode()];
    const streams: Stream[] = [];
    await raw.libp2p.handle(CALL_PROTOCOL, (stream) => void streams.push(stream));
    const peer = await node.dialAddress(String(raw.libp2p.getMultiaddrs()[0]));
    const result = node.call(peer, 'test', bytes(''), { maxBytes: 10 }).catch((error: unknown) => error);
    await until(() => streams.length === 1 && node.traffic().sentBytes > 0);
    return { clock, node, stream: streams[0] as Stream, result };
  }

  test.for([
    ['SWARM_BAD_MESSAGE', HUGE_LENGTH],
    ['SWARM_BAD_MESSAGE', frames(bytes('\x0f'))],
    ['SWARM_TOO_LARGE', Buffer.concat([answer(0).subarray(0, -1), HUGE_LENGTH])],
    ['SWARM_UNREACHABLE', answer(10).subarray(0, -1)],
  ] as const)('fails a call with %s if the response is invalid or incomplete', async ([code, sent]) => {
    const { stream, result } = await start();
    stream.send(sent);
    await stream.close();
    expect(await result).toMatchObject({ code });
    await ended(stream);
  });

  test('tolerates a slow response, but fails with SWARM_STALLED ten seconds after the last byte', async () => {
    const { clock, node, stream, result } = await start();
    for (const [i, byte] of answer(10).subarray(0, 5).entries()) {
      await clock.advance(9999);
      stream.send(Uint8Array.of(byte));
      await until(() => node.traffic().receivedBytes > i);
    }
    await clock.advance(10_000);
    expect(await result).toMatchObject({ code: 'SWARM_STALLED' });
    await ended(stream);
  });
});
