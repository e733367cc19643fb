import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { createLifecycle } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { forwardConsole } from '../../src/watch/forward-console.ts';

test("forwards only the console's read-only requests, and survives the daemon exiting", async () => {
  const lifecycle = createLifecycle();
  const directory = await mkdtemp(join(tmpdir(), 'quarry-'));
  lifecycle.onClose('the directory', () => rm(directory, { recursive: true }));
  onTestFinished(() => lifecycle.close());
  const daemon = createServer(({ url, headers }, response) =>
    response.end(url === '/v1/summary/session' ? JSON.stringify({ mayControl: true, headers }) : url),
  );
  await once(daemon.listen(join(directory, 's')), 'listening');
  const url = await forwardConsole(join(directory, 's'), lifecycle);
  const request = (path: string, method = 'GET'): Promise<Response> => fetch(new URL(path, url), { method });
  for (const path of ['/', '/page.js', '/v1/summary/overview', '/v1/summary/fetches/7?host=a', '/v1/images'])
    expect(await (await request(path)).text()).toBe(path);
  for (const path of ['/v1/tokens', '/v1/summary/..%2ftokens', '/v1/images/a'])
    expect((await request(path)).status).toBe(403);
  expect((await request('/v1/images', 'POST')).status).toBe(403);
  // Node.js refuses to send a "trailer" header without a body.
  const rawClient = connect(Number(new URL(url).port), '127.0.0.1');
  rawClient.write(
    'GET /v1/summary/session HTTP/1.0\r\nhost: a\r\norigin: b\r\nsec-fetch-site: c\r\ntrailer: d\r\n\r\n',
  );
  expect(JSON.parse((await text(rawClient)).split('\r\n\r\n')[1] ?? '')).toMatchObject({
    mayControl: false,
    headers: { host: 'a', origin: 'b', 'sec-fetch-site': 'c' },
  });
  await once(daemon.close(), 'close');
  await expect(request('/')).rejects.toThrow('fetch failed');
});
