import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { expect, test } from 'vitest';
import { newCredentials, startNode } from './nodes.ts';

test.for(['with', 'without'])(
  'aborts a dial %s a peer ID if the listener sends an oversized handshake',
  async (kind) => {
    await using server = createServer((socket) => {
      socket.on('error', () => {}); // the dialer resets the connection
      socket.once('data', () => {
        socket.write('\u0013/multistream/1.0.0\n\u0007/noise\n');
        // Send only half of a Noise message, so that only the size limit can abort the dial.
        socket.once('data', () => socket.write(Buffer.alloc(2 ** 15, 0xff)));
      });
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const node = await startNode({ dialTimeoutMs: 600_000 });
    const peer = kind === 'with' ? `/p2p/${(await newCredentials()).identity.peerId}` : '';
    const dial = node.dialAddress(`/ip4/127.0.0.1/tcp/${(server.address() as AddressInfo).port}${peer}`);
    await expect(dial).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
  },
);
