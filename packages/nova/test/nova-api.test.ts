import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';
import { createNovaApi } from '../src/nova-api.ts';

test.for([
  [503, 3],
  [429, 1],
] as const)('gives up after HTTP %i on attempt %i', async ([status, attempts]) => {
  let requests = 0;
  const server = createServer((_, response) => {
    requests += 1;
    response.writeHead(status, { connection: 'close' }).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  const nova = createNovaApi({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/v2.1` });
  await expect(nova.show('instance', { headers: {} }, {})).rejects.toMatchObject({ details: { status } });
  expect(requests).toBe(attempts);
});
