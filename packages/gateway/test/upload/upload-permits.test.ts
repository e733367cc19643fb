import { once } from 'node:events';
import http from 'node:http';
import { systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { startUploadGateway, type UploadGateway } from './support/upload-gateway.ts';
import { uploadLikeNova } from './support/upload-like-nova.ts';

const QCOW2 = Buffer.concat([Buffer.from('QFI\xfb', 'latin1'), Buffer.alloc(3 * 2 ** 20, 1)]);
const TAIL = QCOW2.subarray(65_536);

describe.for(['python-glanceclient', 'openstacksdk/4.4.0 keystoneauth1/5.10.0', ''])('a snapshot from %j', (name) => {
  const NOVA = { 'User-Agent': name, 'X-OpenStack-Request-ID': 'req-1' };
  let running: UploadGateway;
  let agent: http.Agent;
  let nowMs: number;

  beforeEach(async () => {
    nowMs = 0;
    agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
    running = await startUploadGateway({ clock: { ...systemClock, now: () => nowMs } });
  });

  afterEach(async () => {
    agent.destroy();
    await running.close();
  });

  const add = (format: string): string => running.glance.add({ instance_uuid: 'vm', disk_format: format }).id;

  /** Sends a request over the keep-alive connection that all calls in a test share. */
  async function call(method: string, path: string, headers: Record<string, string>, body?: Buffer): Promise<number> {
    const request = http.request(`${running.url}/v2/images/${path}`, { method, headers, agent }).end(body);
    const [response] = (await once(request, 'response')) as [http.IncomingMessage];
    await once(response.resume(), 'end');
    return response.statusCode ?? 0;
  }
  const show = (id: string, headers = NOVA): Promise<number> => call('GET', id, headers);
  /** Uploads on a new connection. */
  const put = async (id: string, bytes: Buffer[], headers: Record<string, string> = NOVA): Promise<number> =>
    (await uploadLikeNova({ url: running.url, path: `/v2/images/${id}/file`, headers, bytes })).status;
  const uploadsInGlance = (): number => running.glance.requests.filter(({ line }) => line.startsWith('PUT')).length;

  test.for([1, 3, 4, 65_536])('is whole if its qcow2 header comes in a block of %i bytes', async (at) => {
    const id = add('qcow2');
    await show(id);
    nowMs += 3_600_000;
    expect(await put(id, [QCOW2.subarray(0, at), QCOW2.subarray(at)])).toBe(204);
    expect(running.glance.data.get(id)?.equals(QCOW2)).toBe(true);
    expect(await running.uploaded()).toMatchObject({ receivedBytes: QCOW2.length, seeded: 'seeded' });
  });

  test.for([0, 3, TAIL.length])('is rejected if it has %i bytes and no qcow2 header', async (bytes) => {
    const id = add('qcow2');
    await show(id);
    expect(await put(id, bytes > 0 ? [TAIL.subarray(0, bytes)] : [])).toBe(502);
    expect([uploadsInGlance(), (await running.uploaded()).reason]).toEqual([0, 'GATEWAY_UPLOAD_PARTIAL']);
  });

  test.for(['qcow2', 'raw'])('is rejected if this process has not sent the record (%s)', async (format) => {
    const id = add(format);
    await show(id, { ...NOVA, 'X-OpenStack-Request-ID': 'req-2' });
    await show(add(format));
    expect([await put(id, [QCOW2]), uploadsInGlance()]).toEqual([502, 0]);
  });

  test.for([401, 409, 500, 503])('is not tried again after a %i, but the action can be repeated', async (status) => {
    const id = add('qcow2');
    running.glance.puts = [(scene) => scene.answer(status), (scene) => scene.take()];
    await show(id);
    await put(id, [QCOW2]);
    expect([await put(id, [QCOW2]), await put(id, [QCOW2]), uploadsInGlance()]).toEqual([502, 502, 1]);
    await show(id);
    expect(await put(id, [QCOW2])).toBe(204);
  });

  test.for([
    [0, 204],
    [899, 204],
    [1000, 502],
    [3_600_000, 502],
  ] as const)('in raw format on a new connection, %i ms after the record, gets a %i', async ([ageMs, status]) => {
    const id = add('raw');
    await show(id);
    nowMs += ageMs;
    expect(await put(id, [TAIL])).toBe(status);
  });

  test('in raw format may come at any time on the connection of the record', async () => {
    const id = add('raw');
    await show(id);
    nowMs += 3_600_000;
    expect(await call('PUT', `${id}/file`, NOVA, TAIL)).toBe(204);
  });

  test.for([
    ['shared record', 502],
    ['record shared', 502],
    ['shared record alone', 502],
    ['record shared alone', 502],
    ['shared alone record alone', 204],
  ] as const)(
    'in raw format is rejected there too if another process may have had the first try: %s',
    async ([events, status]) => {
      const id = add('raw');
      for (const event of events.split(' ')) {
        if (event === 'record') await show(id);
        else running.gateway.setShared(event === 'shared');
        nowMs += 1000;
      }
      expect(await call('PUT', `${id}/file`, NOVA, TAIL)).toBe(status);
    },
  );

  test('is whole if the gateway hands its address over between the record and the upload', async () => {
    const id = add('qcow2');
    await show(id);
    const closed = running.gateway.close({ graceMs: Infinity, hasSuccessor: true });
    await expect(fetch(running.url)).rejects.toThrow();
    expect(await call('PUT', `${id}/file`, NOVA, QCOW2)).toBe(204);
    nowMs += 60_000;
    await closed;
  });

  test('needs a permit with a service token instead of a request id', async () => {
    expect(await put(add('raw'), [TAIL], { 'User-Agent': name, 'X-Service-Token': 'nova' })).toBe(502);
  });

  test('needs no permit from a client that is no service, but is not tried again, and needs its header', async () => {
    const headers = { 'User-Agent': name };
    const id = add('raw');
    running.glance.puts = [(scene) => scene.answer(503), (scene) => scene.take()];
    await put(id, [QCOW2], headers);
    expect([await put(id, [TAIL], headers), await put(add('qcow2'), [TAIL], headers)]).toEqual([502, 502]);
    expect(uploadsInGlance()).toBe(1);
    await call('GET', id, headers);
    nowMs += 3_600_000;
    expect(await put(id, [TAIL], headers)).toBe(204);
  });

  test('needs a permit if Glance does not send the record', async () => {
    running.glance.onShow = (response) => Boolean(response.writeHead(503).end());
    expect([await put(add('raw'), [TAIL]), uploadsInGlance()]).toEqual([502, 0]);
  });

  test('is the only kind of image that needs a permit', async () => {
    expect(await put(running.glance.add({ disk_format: 'qcow2' }).id, [TAIL])).toBe(204);
  });
});
