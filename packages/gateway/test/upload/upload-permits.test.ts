import { once } from 'node:events';
import http from 'node:http';
import { systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { startUploadGateway, type UploadGateway } from './support/upload-gateway.ts';
import { uploadLikeNova } from './support/upload-like-nova.ts';

const QCOW2 = Buffer.concat([Buffer.from('QFI\xfb', 'latin1'), Buffer.alloc(3 * 2 ** 20, 1)]);
const TAIL = QCOW2.subarray(65_536);

describe.for(['python-glanceclient', 'openstacksdk/4.4.0 keystoneauth1/5.10.0', ''])(
  'snapshot uploads from user agent %j',
  (name) => {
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

    test.for([1, 3, 4, 65_536])(
      'forwards the complete qcow2 snapshot if its first block is %i bytes long',
      async (at) => {
        const id = add('qcow2');
        await show(id);
        nowMs += 3_600_000;
        expect(await put(id, [QCOW2.subarray(0, at), QCOW2.subarray(at)])).toBe(204);
        expect(running.glance.data.get(id)?.equals(QCOW2)).toBe(true);
        expect(await running.uploaded()).toMatchObject({ receivedBytes: QCOW2.length, seeded: 'seeded' });
      },
    );

    test.for([0, 3, TAIL.length])('rejects a qcow2 snapshot of %i bytes that has no qcow2 header', async (bytes) => {
      const id = add('qcow2');
      await show(id);
      expect(await put(id, bytes > 0 ? [TAIL.subarray(0, bytes)] : [])).toBe(502);
      expect([uploadsInGlance(), (await running.uploaded()).reason]).toEqual([0, 'GATEWAY_UPLOAD_PARTIAL']);
    });

    test.for(['qcow2', 'raw'])(
      'rejects a snapshot if this process did not serve the preceding metadata request (%s)',
      async (format) => {
        const id = add(format);
        await show(id, { ...NOVA, 'X-OpenStack-Request-ID': 'req-2' });
        await show(add(format));
        expect([await put(id, [QCOW2]), uploadsInGlance()]).toEqual([502, 0]);
      },
    );

    test.for([401, 409, 500, 503])(
      'rejects retries of a snapshot upload after a %i, but accepts the upload when the Nova action is repeated',
      async (status) => {
        const id = add('qcow2');
        running.glance.puts = [(scene) => scene.answer(status), (scene) => scene.take()];
        await show(id);
        await put(id, [QCOW2]);
        expect([await put(id, [QCOW2]), await put(id, [QCOW2]), uploadsInGlance()]).toEqual([502, 502, 1]);
        await show(id);
        expect(await put(id, [QCOW2])).toBe(204);
      },
    );

    test.for([
      [0, 204],
      [899, 204],
      [1000, 502],
      [3_600_000, 502],
    ] as const)(
      'responds to a raw snapshot that arrives on a new connection %i ms after the metadata with %i',
      async ([ageMs, status]) => {
        const id = add('raw');
        await show(id);
        nowMs += ageMs;
        expect(await put(id, [TAIL])).toBe(status);
      },
    );

    test('accepts a raw snapshot after any delay if it arrives on the same connection as the metadata request', async () => {
      const id = add('raw');
      await show(id);
      nowMs += 3_600_000;
      expect(await call('PUT', `${id}/file`, NOVA, TAIL)).toBe(204);
    });

    test.for([
      ['shared metadata', 502],
      ['metadata shared', 502],
      ['shared metadata exclusive', 502],
      ['metadata shared exclusive', 502],
      ['shared exclusive metadata exclusive', 204],
    ] as const)(
      "trusts a raw snapshot's connection only if no other process could have received a first attempt (%s)",
      async ([events, status]) => {
        const id = add('raw');
        for (const event of events.split(' ')) {
          if (event === 'metadata') await show(id);
          else running.gateway.setShared(event === 'shared');
          nowMs += 1000;
        }
        expect(await call('PUT', `${id}/file`, NOVA, TAIL)).toBe(status);
      },
    );

    test('accepts a snapshot if the gateway hands over to a successor between the metadata request and the upload', async () => {
      const id = add('qcow2');
      await show(id);
      const closed = running.gateway.close({ graceMs: Infinity, hasSuccessor: true });
      await expect(fetch(running.url)).rejects.toThrow();
      expect(await call('PUT', `${id}/file`, NOVA, QCOW2)).toBe(204);
      nowMs += 60_000;
      await closed;
    });

    test('requires a permit for a snapshot upload that has a service token but no request ID', async () => {
      expect(await put(add('raw'), [TAIL], { 'User-Agent': name, 'X-Service-Token': 'nova' })).toBe(502);
    });

    test('requires no permit from a non-service client, but still rejects retries and a missing qcow2 header', async () => {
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

    test("requires a permit for a service's upload if Glance does not return the image metadata", async () => {
      running.glance.onShow = (response) => Boolean(response.writeHead(503).end());
      expect([await put(add('raw'), [TAIL]), uploadsInGlance()]).toEqual([502, 0]);
    });

    test('does not require a permit for an image that is not a snapshot', async () => {
      expect(await put(running.glance.add({ disk_format: 'qcow2' }).id, [TAIL])).toBe(204);
    });
  },
);
