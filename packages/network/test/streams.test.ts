import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import type { MessageStream } from '../src/index.ts';
import { bytes, pattern, roundTrip, startNode, startPair, startRawNode, text, until } from './nodes.ts';

const PROTOCOL = '/quarry/test/1';
const LIMITS = { maxMessageBytes: 1e6, maxQueuedBytes: 2e6 };

function record(stream: MessageStream) {
  const seen = { messages: [] as Uint8Array[], closes: 0 };
  stream.listen({ onMessage: (message) => seen.messages.push(message), onClose: () => (seen.closes += 1) });
  return seen;
}

describe('message streams', () => {
  async function open() {
    const [one, other] = await startPair();
    const accepted = Promise.withResolvers<MessageStream>();
    other.handleMessages(PROTOCOL, LIMITS, (peer, stream) => peer === one.peerId && accepted.resolve(stream));
    return {
      one,
      other,
      local: await one.openMessages(other.peerId, PROTOCOL, LIMITS),
      remote: await accepted.promise,
    };
  }

  test('delivers messages of any size in order, in both directions', async () => {
    const { local, remote } = await open();
    remote.listen({ onMessage: (message) => remote.send(message), onClose() {} });
    const seen = record(local);
    const sent = [0, 1, 1e6, 0, 300_000, ...Array.from({ length: 500 }, (_, i) => i)].map((size) =>
      pattern(size, size),
    );
    for (const message of sent) local.send(message);
    await until(() => seen.messages.length === sent.length);
    expect(seen.messages.filter((message, i) => Buffer.compare(message, sent[i] as Uint8Array) !== 0)).toEqual([]);
  });

  test('delivers messages sent before a close, even to a late listener, and reports the close once', async () => {
    const { one, other, local, remote } = await open();
    const localSeen = record(local);
    local.send(bytes('first'));
    local.send(bytes('last'));
    local.close();
    local.close();
    local.send(bytes('too late'));
    await roundTrip(one, other);
    const remoteSeen = record(remote);
    await roundTrip(one, other);
    expect([remoteSeen.messages.map(text), remoteSeen.closes, localSeen.closes]).toEqual([['first', 'last'], 1, 1]);
  });

  test('delivers a large message sent just before the stream closes', async () => {
    const { local, remote } = await open();
    const seen = record(remote);
    local.send(pattern(1e6));
    local.close();
    await until(() => seen.closes === 1);
    expect(seen.messages.map(({ length }) => length)).toEqual([1e6]);
  });

  test('reliably delivers the response of a handler that closes the stream immediately', async () => {
    const [one, other] = await startPair();
    other.handleMessages(PROTOCOL, LIMITS, (_peer, stream) => {
      stream.send(bytes('go away'));
      stream.close();
    });
    for (let i = 0; i < 20; i += 1) {
      const seen = record(await one.openMessages(other.peerId, PROTOCOL, LIMITS));
      await until(() => seen.closes === 1);
      expect(seen.messages.map(text)).toEqual(['go away']);
    }
  });

  test.for(['a message is too large', 'the connection is lost', "the peer's network shuts down"])(
    'closes a message stream on both sides when %s',
    async (how) => {
      const { one, other, local, remote } = await open();
      const seen = [record(local), record(remote)];
      if (how === 'a message is too large') local.send(new Uint8Array(1e6 + 1));
      else if (how === 'the connection is lost') one.hangUp(other.peerId);
      else await other.close();
      await until(() => seen.every(({ closes }) => closes === 1));
      expect(seen[1]?.messages).toEqual([]);
    },
  );

  test('closes a message stream if the peer does not read', async () => {
    const [node, raw] = [await startNode(), await startRawNode()];
    await raw.libp2p.handle(PROTOCOL, (stream) => stream.pause());
    const peer = await node.dialAddress(String(raw.libp2p.getMultiaddrs()[0]));
    const stream = await node.openMessages(peer, PROTOCOL, LIMITS);
    const seen = record(stream);
    while (seen.closes === 0 && node.traffic().sentBytes < 10e6) {
      stream.send(new Uint8Array(100_000));
      await new Promise(setImmediate);
    }
    expect(node.traffic().sentBytes).toBeLessThan(3e6);
  });

  test("does not let a peer that is not reading delay the network's shutdown", async () => {
    const clock = createVirtualClock();
    const [node, raw] = [await startNode({}, { clock }), await startRawNode()];
    await raw.libp2p.handle(PROTOCOL, (stream) => stream.pause());
    const peer = await node.dialAddress(String(raw.libp2p.getMultiaddrs()[0]));
    const stream = await node.openMessages(peer, PROTOCOL, LIMITS);
    const seen = record(stream);
    stream.send(new Uint8Array(1e6));
    let isClosed = false;
    void node.close().then(() => (isClosed = true));
    await clock.advance(1500);
    expect([isClosed, seen.closes, node.peers()]).toEqual([true, 1, []]);
  });

  test('closes a message stream if too many messages are buffered before listen(), even empty ones', async () => {
    const [node, raw] = [await startNode(), await startRawNode()];
    node.handleMessages(PROTOCOL, LIMITS, () => {});
    const stream = await raw.open(node, PROTOCOL);
    stream.send(new Uint8Array(100_000));
    await until(() => stream.status === 'reset');
  });

  test('fails with SWARM_REFUSED if the peer has no handler for the protocol', async () => {
    const [one, other] = await startPair();
    await expect(one.openMessages(other.peerId, PROTOCOL, LIMITS)).rejects.toMatchObject({ code: 'SWARM_REFUSED' });
  });

  test('reports a peer as incompatible while it keeps rejecting a protocol, but not during its startup', async () => {
    const clock = createVirtualClock();
    const [one, other] = await startPair({}, { clock });
    const open = () => one.openMessages(other.peerId, PROTOCOL, LIMITS);
    for (let seconds = 0; seconds <= 10; seconds += 1) {
      expect(one.incompatible()).toEqual([]);
      await expect(open()).rejects.toThrow('incompatible version');
      await clock.advance(1000);
    }
    expect(one.incompatible()).toEqual([{ peer: other.peerId, protocol: PROTOCOL }]);
    other.handleMessages(PROTOCOL, LIMITS, () => {});
    await open();
    expect(one.incompatible()).toEqual([]);
  });
});

describe('byte streams', () => {
  async function open() {
    const [one, other] = await startPair();
    const accepted = Promise.withResolvers<Duplex>();
    other.handleBytes(PROTOCOL, (_peer, stream) => accepted.resolve(stream));
    return { one, other, local: await one.openBytes(other.peerId, PROTOCOL), remote: await accepted.promise };
  }

  test('transfers all bytes in both directions, and closes each direction independently', async () => {
    const { local, remote } = await open();
    const closed = Promise.all([once(local, 'close'), once(remote, 'close')]);
    remote.pipe(remote);
    const sent = pattern(3e6);
    local.end(sent);
    expect(Buffer.compare(await buffer(local), sent)).toBe(0);
    await closed;
  });

  test('applies backpressure to the writing side, and lets it reuse its buffer', async () => {
    const { one, other, local, remote } = await open();
    const block = new Uint8Array(100_000);
    const writing = (async () => {
      for (let i = 0; i < 100; i += 1) await new Promise((done) => local.write(block.fill(i), done));
      local.end();
    })();
    for (let i = 0; i < 40; i += 1) await roundTrip(one, other);
    expect(one.traffic().sentBytes).toBeLessThan(5e6);
    const received = await buffer(remote);
    await writing;
    const blocks = Array.from({ length: 100 }, (_, i) => Buffer.alloc(100_000, i));
    expect(received.equals(Buffer.concat(blocks))).toBe(true);
  });

  test('keeps unread data available after both sides have closed the stream', async () => {
    const { one, other, local, remote } = await open();
    local.end();
    remote.resume().end(pattern(200_000));
    await once(remote, 'close');
    await roundTrip(one, other);
    expect(await buffer(local)).toHaveLength(200_000);
  });

  test.for(['the peer destroys it', 'the connection is lost'])(
    'fails a byte stream with an error instead of a clean EOF when %s',
    async (how) => {
      const { one, other, local, remote } = await open();
      if (how === 'the connection is lost') other.hangUp(one.peerId);
      else remote.destroy();
      await expect(buffer(local)).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
    },
  );
});
