import { once } from 'node:events';
import { connect } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { reply, startScriptedGlance, type ScriptedGlance } from './support/scripted-glance.ts';
import { query, requestRaw, startGateway, type TestGateway } from './support/start-gateway.ts';

const open: { close(): Promise<void> }[] = [];

afterEach(async () => {
  for (const each of open.splice(0).reverse()) await each.close();
});

async function start(
  options: Parameters<typeof startGateway>[1] = {},
): Promise<{ readonly glance: ScriptedGlance; readonly gateway: TestGateway }> {
  const glance = await startScriptedGlance((request) => reply(request, '200 OK', [['Content-Type', 'x']], 'ok'));
  open.push(glance);
  const gateway = await startGateway(glance.url, options);
  open.push(gateway);
  return { glance, gateway };
}

describe('createGateway', () => {
  it('listens on multiple addresses', async () => {
    const { gateway } = await start();
    const { host, port } = await gateway.gateway.listen({ host: '127.0.0.1', port: 0 });
    for (const url of [gateway.url, `http://${host}:${port}`]) expect((await query(url, '/')).status).toBe(200);
  });

  it('includes the address in the error when it cannot listen', async () => {
    const { gateway } = await start();
    await expect(gateway.gateway.listen({ host: '127.0.0.1', port: gateway.port })).rejects.toMatchObject({
      code: 'GATEWAY_BAD_ADDRESS',
      message: expect.stringContaining(`127.0.0.1:${gateway.port}`),
    });
  });

  it('responds with 408 to a request whose headers never finish', async () => {
    const { gateway } = await start({ idleConnectionMs: 10 });
    expect(await requestRaw(gateway.port, 'GET / HTTP/1.1\r\nX-Slow: ')).toContain('408 Request Timeout');
  });

  it('reports the route and status of every response to the observer', async () => {
    const { gateway } = await start();
    const id = '7f2f0b1c-5d41-4f5c-9a51-0d9a6a9d1b2e';
    await query(gateway.url, '/versions');
    await query(gateway.url, `/v2/images/${id}`);
    expect(gateway.answered).toEqual([
      { route: 'other', status: 200 },
      { route: 'show', status: 200 },
    ]);
  });

  it('closes keep-alive connections on shutdown and tolerates a second close', async () => {
    const { gateway } = await start();
    const kept = connect(gateway.port, '127.0.0.1');
    kept.write('GET / HTTP/1.1\r\nHost: g\r\n\r\n');
    await once(kept, 'data');
    await Promise.all([gateway.gateway.close({ graceMs: 60_000 }), once(kept, 'close')]);
    await gateway.gateway.close({ graceMs: 60_000 });
  });
});
