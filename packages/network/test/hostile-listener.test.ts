import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { redeemTicket } from '../src/join-exchange.ts';
import { newCredentials, startNode } from './nodes.ts';

/** Resolves to the address of a listener that accepts each protocol, and then sends too long a handshake. */
async function listen(): Promise<string> {
  const server = createServer((socket) => {
    socket.on('error', () => {}); // the caller resets the connection
    socket.once('data', (offer) => {
      socket.write(offer);
      // This is half of a Noise message, so only the limit can end the dial.
      socket.once('data', () => socket.write(Buffer.alloc(2 ** 15, 0xff)));
    });
  });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `/ip4/127.0.0.1/tcp/${(server.address() as AddressInfo).port}`;
}

test.for(['with', 'without'])('a dial %s a peer id ends if the listener sends too long a handshake', async (kind) => {
  const node = await startNode({ dialTimeoutMs: 600_000 });
  const peer = kind === 'with' ? `/p2p/${(await newCredentials()).identity.peerId}` : '';
  await expect(node.dialAddress((await listen()) + peer)).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
});

test('a join ends if the listener sends too long a handshake', async () => {
  const address = `${await listen()}/p2p/${(await newCredentials()).identity.peerId}`;
  const token = { addresses: [address], ticket: new Uint8Array(32) };
  const { identity } = await newCredentials();
  const join = redeemTicket(token, { identity, name: 'c1', zone: '' }, { clock: systemClock, timeoutMs: 600_000 });
  await expect(join).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
});
