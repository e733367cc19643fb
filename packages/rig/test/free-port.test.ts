import { once } from 'node:events';
import { createServer } from 'node:net';
import { expect, test } from 'vitest';
import { findFreePort } from '../src/system/free-port.ts';

test('never returns the same port twice', async () => {
  // Without a reservation, 500 random ports out of 20,000 contain a duplicate with a probability of 99.8%.
  const ports: number[] = [];
  for (let count = 0; count < 500; count += 1) ports.push(await findFreePort());

  expect(new Set(ports).size).toBe(500);
});

test('a server can listen on the port while it is reserved', async () => {
  const port = await findFreePort();
  await using server = createServer().listen(port, '127.0.0.1');
  await once(server, 'listening');

  expect(server.address()).toMatchObject({ port });
});
