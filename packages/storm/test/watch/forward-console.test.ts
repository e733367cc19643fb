import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createLifecycle } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { forwardConsole } from '../../src/watch/forward-console.ts';

test('forwards only what the console reads, and survives the end of the daemon', async () => {
  const lifecycle = createLifecycle();
  const directory = await mkdtemp(join(tmpdir(), 'quarry-'));
  lifecycle.onClose('the directory', () => rm(directory, { recursive: true }));
  onTestFinished(() => lifecycle.close());
  const daemon = createServer((request, response) => response.end(request.url));
  await once(daemon.listen(join(directory, 's')), 'listening');
  const url = await forwardConsole(join(directory, 's'), lifecycle);
  const ask = (path: string, method = 'GET'): Promise<Response> => fetch(new URL(path, url), { method });
  for (const path of ['/', '/page.js', '/v1/view/overview', '/v1/view/fetches/7?host=a', '/v1/images'])
    expect(await (await ask(path)).text()).toBe(path);
  for (const path of ['/v1/tokens', '/v1/view/..%2ftokens', '/v1/images/a']) expect((await ask(path)).status).toBe(403);
  expect((await ask('/v1/images', 'POST')).status).toBe(403);
  await once(daemon.close(), 'close');
  await expect(ask('/')).rejects.toThrow('fetch failed');
});
