// Simulates a malicious host that has a valid certificate and writes raw yamux and Noise frames.
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { multiaddr } from '@multiformats/multiaddr';
import { systemClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { MAX_CONNECTIONS_PER_PEER } from '../src/buffer-limits.ts';
import { startNode, startRawNode } from './nodes.ts';

const DATA = 0;
const PING = 2;
const SYN = 1;
const UNKNOWN_STREAM = 99;

function header(type: number, flags: number, stream: number, length: number): Buffer {
  const bytes = Buffer.alloc(12);
  bytes.writeUInt8(type, 1);
  bytes.writeUInt16BE(flags, 2);
  bytes.writeUInt32BE(stream, 4);
  bytes.writeUInt32BE(length, 8);
  return bytes;
}

interface Noise {
  readonly stream: { readonly socket: Socket };
  encrypt(bytes: Uint8Array): { subarray(): Uint8Array };
}

async function connectHostile() {
  // This clock runs ten times faster, so that the per-peer CPU limit does not throttle the sender.
  const node = await startNode({}, { clock: { ...systemClock, now: () => 10 * systemClock.now() } });
  const { libp2p } = await startRawNode();
  const connection = await libp2p.dial(multiaddr(node.addresses()[0]));
  const noise = (connection as unknown as { readonly muxer: { readonly maConn: Noise } }).muxer.maConn;
  const { socket } = noise.stream;
  socket.pause();
  return {
    encrypt: (bytes: Uint8Array): Uint8Array => noise.encrypt(bytes).subarray(),
    /** Resolves to whether the node closed the connection before the last write. */
    async isClosedWithin(writes: number, bytesOf: (write: number) => Uint8Array): Promise<boolean> {
      for (let write = 0; write < writes && !socket.destroyed; write += 1) {
        await new Promise((resolve) => socket.write(bytesOf(write), resolve));
        await setImmediate();
      }
      const isClosed = socket.destroyed;
      socket.destroy();
      return isClosed;
    },
  };
}

test.for([
  { pieceBytes: 1, writes: 20_000 },
  { pieceBytes: 2 ** 20, writes: 128 },
])('closes a connection that sends an endless frame in $pieceBytes-byte fragments', async ({ pieceBytes, writes }) => {
  const host = await connectHostile();
  const start = header(DATA, 0, UNKNOWN_STREAM, 2 ** 32 - 1);
  const bytesOf = (write: number) => host.encrypt(write === 0 ? start : Buffer.alloc(pieceBytes));
  expect(await host.isClosedWithin(writes, bytesOf)).toBe(true);
});

test('closes a connection that sends a Noise message one byte at a time', async () => {
  const host = await connectHostile();
  const message = host.encrypt(Buffer.alloc(60_000));
  expect(await host.isClosedWithin(50_000, (write) => message.subarray(write, write + 1))).toBe(true);
});

test('keeps a connection open regardless of how many complete frames it sends', async () => {
  const host = await connectHostile();
  const frame = Buffer.concat([header(DATA, 0, UNKNOWN_STREAM, 1), Buffer.alloc(1)]);
  expect(await host.isClosedWithin(10_000, () => host.encrypt(frame))).toBe(false);
});

test('closes the connection of a peer that never reads its responses', async () => {
  const host = await connectHostile();
  const pings = Array.from({ length: 400 }, (_, id) => header(PING, SYN, 0, id));
  // The padding keeps each read below the limit on writes per read.
  const batch = Buffer.concat([...pings, header(DATA, 0, UNKNOWN_STREAM, 54_000), Buffer.alloc(54_000)]);
  expect(await host.isClosedWithin(2500, () => host.encrypt(batch))).toBe(true);
});

test("keeps only a peer's newest connections when it exceeds the connection limit", async () => {
  const node = await startNode();
  const { libp2p } = await startRawNode();
  const ids: string[] = [];
  while (ids.length < MAX_CONNECTIONS_PER_PEER + 3)
    ids.push((await libp2p.dial(multiaddr(node.addresses()[0]), { force: true })).id);
  await expect.poll(() => libp2p.getConnections().map(({ id }) => id)).toEqual(ids.slice(3));
});
