import { once } from 'node:events';
import { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import type { PeerId } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { dataAddressOf, endpointsOf, parseEndpoint } from '../src/data-addresses.ts';
import { portOf, portStream } from '../src/port-stream.ts';
import { addWithin } from '../src/connection-table.ts';
import type { Incoming } from '../src/connection-table.ts';

const peer = 'peer' as PeerId;

test("expands a data address without a host to all of the source's IP addresses, the connected one first", () => {
  const dataAddresses = ['/ip6/::/tcp/48', '/ip6/fd00::9/tcp/49', '/dns/seeder.example/tcp/50'].map((multiaddr) =>
    dataAddressOf(parseEndpoint(multiaddr)),
  );
  const addresses = ['/ip4/10.0.0.1/tcp/47/p2p/x', '/ip6/fd00::1/tcp/47', '/unix/socket'];
  expect(endpointsOf({ peer, addresses, dataAddresses }, 'fd00::1')).toEqual([
    { host: 'fd00::1', port: 48 },
    { host: '10.0.0.1', port: 48 },
    { host: 'fd00::9', port: 49 },
    { host: 'seeder.example', port: 50 },
  ]);
});

test("reduces a malicious source's addresses to at most eight valid endpoints", async () => {
  const host = fc.oneof(fc.string({ unit: 'binary-ascii' }), fc.ipV4(), fc.constant(''));
  const addresses = fc.array(
    host.map((name) => `/dns/${name}/tcp/1`),
    { maxLength: 30, size: 'max' },
  );
  const dataAddresses = fc.array(fc.tuple(host, fc.nat(99_999)).map((parts) => parts.join(':')));
  await fc.assert(
    fc.property(fc.record({ addresses, dataAddresses }), (source) => {
      const endpoints = endpointsOf({ peer, ...source }, undefined);
      expect(endpoints.length).toBeLessThanOrEqual(8);
      return endpoints.every(({ host, port }) => /^[\w.:-]+$/.test(host) && port > 0 && port < 65_536);
    }),
  );
});

test("enforces the connection limits without letting greedy hosts displace an honest host's connection", async () => {
  const limits = { maxPerOwner: 4, maxTotal: 10 };
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(2), fc.boolean()), { maxLength: 60, size: 'max' }), (attempts) => {
      const honest = { owner: 'honest', close: () => {} };
      const open = new Set<Incoming>([honest]);
      for (const [host, isBusy] of attempts) {
        const added = { owner: `${host}`, isBusy, close: () => {} };
        addWithin(open, added, limits);
        const own = [...open].filter(({ owner }) => owner === added.owner);
        if (own.length > 4 || open.size > 10 || !open.has(honest)) return false;
      }
      return true;
    }),
  );
});

test('applies backpressure to a stream that is piped to another thread', async () => {
  let blocks = 0;
  const source = new Duplex({
    read: () => void source.push(Buffer.alloc(65_536, (blocks += 1))),
    write: (_chunk, _encoding, done) => done(),
  });
  const remote = portStream(portOf(source));
  await once(remote, 'readable');
  await sleep(30);
  expect(blocks).toBeLessThan(10);
  const received: Buffer[] = [];
  for await (const bytes of remote) if (received.push(bytes as Buffer) === 20) break;
  const all = Buffer.concat(received);
  for (let block = 0; block < 20; block += 1) expect(all[block * 65_536]).toBe(block + 1);
  await new Promise((resolve) => source.once('close', resolve));
});
