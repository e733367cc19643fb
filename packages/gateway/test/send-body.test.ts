import { once } from 'node:events';
import { request } from 'node:http';
import { createServer, type AddressInfo, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';
import { sendBody } from '../src/glance/send-body.ts';

/** The default of uWSGI's `chunked-input-limit`. Glance fails an upload that has a larger HTTP chunk. */
const UWSGI_LIMIT_BYTES = 2 ** 20;
const BODY_BYTES = 4 * UWSGI_LIMIT_BYTES;

function chunkSizesOf(message: Buffer): number[] {
  const sizes: number[] = [];
  for (let at = message.indexOf('\r\n\r\n') + 4; at < message.length;) {
    const end = message.indexOf('\r\n', at);
    const size = Number.parseInt(message.toString('latin1', at, end), 16);
    sizes.push(size);
    at = end + size + 4;
  }
  return sizes;
}

const BUFFER_SIZES = [1000, 65_536, 100_001, 2 * UWSGI_LIMIT_BYTES];

test.for(BUFFER_SIZES)(
  "keeps HTTP chunks small, and aligned for Glance's RBD store, with buffers of %i bytes",
  async (bytes) => {
    await using server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const received = once(server, 'connection').then(([socket]) => buffer(socket as Socket));
    const { port } = server.address() as AddressInfo;
    const options = { host: '127.0.0.1', port, method: 'PUT', agent: false, highWaterMark: BODY_BYTES };
    const sent = request(options).on('error', () => {}); // the server never responds
    onTestFinished(() => void sent.destroy());
    const [socket] = (await once(sent, 'socket')) as [Socket];
    await once(socket, 'connect');

    // All data is available at once, as it is after the gateway has waited for Glance.
    const body = async function* (): AsyncGenerator<Uint8Array> {
      for (let left = BODY_BYTES; left > 0; left -= bytes) yield Buffer.alloc(Math.min(bytes, left));
    };
    await sendBody(body(), sent, undefined);
    socket.end();
    const sizes = chunkSizesOf(await received);
    expect(sizes.reduce((sum, size) => sum + size)).toBe(BODY_BYTES);
    expect(Math.max(...sizes)).toBeLessThan(UWSGI_LIMIT_BYTES / 2);
    let end = 0;
    expect(sizes.map((size) => (end += size))).toEqual(expect.arrayContaining([1, 2, 3].map((mib) => mib * 2 ** 20)));
  },
);
