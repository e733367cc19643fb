import { once } from 'node:events';
import { request } from 'node:http';
import type { IncomingMessage, Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { createTracker } from '../../src/methods/torrent.ts';

let completed: number;
let tracker: Server;
beforeEach(async () => {
  completed = 0;
  tracker = createTracker(7, () => (completed += 1));
  await once(tracker.listen(0, '127.0.0.1'), 'listening');
});
afterEach(() => void tracker.close());

/** Sends an announce request from the given loopback address. */
async function announce(
  from: string,
  fields: Readonly<Record<string, string | number>>,
): Promise<{ readonly peers: readonly string[]; readonly interval: number }> {
  const query = Object.entries({ info_hash: '%01%02', left: 1, port: 6881, ...fields });
  const { port } = tracker.address() as AddressInfo;
  const url = `http://127.0.0.1:${port}/announce?${query.map(([name, value]) => `${name}=${value}`).join('&')}`;
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request(url, { localAddress: from, agent: false }, (incoming) => resolve(incoming.setEncoding('latin1')))
      .on('error', reject)
      .end();
  });
  const body = await text(response);
  const [, length = '', rest = ''] = /5:peers(\d+):([^]*)e$/.exec(body) ?? [];
  const bytes = Buffer.from(rest, 'latin1');
  expect(bytes).toHaveLength(Number(length));
  const peers = Array.from({ length: bytes.length / 6 }, (_, i) => {
    const contact = bytes.subarray(6 * i, 6 * i + 6);
    return `${contact.subarray(0, 4).join('.')}:${contact.readUInt16BE(4)}`;
  });
  return { peers: peers.toSorted(), interval: Number(/8:intervali(\d+)e/.exec(body)?.[1]) };
}

it('returns the other peers of a torrent, using the source addresses of their announces', async () => {
  expect(await announce('127.0.0.1', { peer_id: 'a', port: 300 })).toEqual({ peers: [], interval: 7 });
  expect((await announce('127.0.0.2', { peer_id: 'b', port: 6881 })).peers).toEqual(['127.0.0.1:300']);
  expect((await announce('127.0.0.1', { peer_id: 'a', port: 300 })).peers).toEqual(['127.0.0.2:6881']);
});

it('keeps separate peer lists per torrent and removes stopped peers', async () => {
  await announce('127.0.0.1', { peer_id: 'a' });
  await announce('127.0.0.2', { peer_id: 'b', info_hash: '%03' });
  expect((await announce('127.0.0.3', { peer_id: 'c' })).peers).toEqual(['127.0.0.1:6881']);
  await announce('127.0.0.1', { peer_id: 'a', event: 'stopped' });
  expect((await announce('127.0.0.3', { peer_id: 'c' })).peers).toEqual([]);
});

it('returns at most the requested number of peers, without duplicates', async () => {
  const all = Array.from({ length: 60 }, (_, i) => i);
  for (const i of all) await announce('127.0.0.1', { peer_id: `p${i}`, port: 1000 + i });
  const five = await announce('127.0.0.1', { peer_id: 'x', numwant: 5 });
  expect(new Set(five.peers).size).toBe(5);
  const most = await announce('127.0.0.1', { peer_id: 'x', numwant: 1000 });
  expect(new Set(most.peers).size).toBe(50);
});

it("reports each peer's completion of a torrent exactly once", async () => {
  for (const left of [3, 0, 0]) await announce('127.0.0.1', { peer_id: 'a', left });
  await announce('127.0.0.1', { peer_id: 'b', left: 0, event: 'completed' });
  expect(completed).toBe(2);
});
