import http from 'node:http';
import { once } from 'node:events';
import { createVirtualClock } from '@quarry/runtime';
import { afterEach, describe, expect, test } from 'vitest';
import { startUploadGateway, type UploadGateway } from './upload/support/upload-gateway.ts';

const ACTIVE = { status: 'active', size: 1234, os_hash_algo: 'sha512', os_hash_value: 'ab'.repeat(64) };
let running: UploadGateway;

async function open(options: Parameters<typeof startUploadGateway>[0] = {}): Promise<UploadGateway> {
  running = await startUploadGateway(options);
  return running;
}

afterEach(() => running.close());

async function remove(url: string, id: string, caller: object = {}): Promise<number | undefined> {
  const request = http.request(`${url}/v2/images/${id}`, {
    method: 'DELETE',
    headers: { 'Content-Length': 0, ...caller },
  });
  request.end();
  const [answer] = (await once(request, 'response')) as [http.IncomingMessage];
  answer.resume();
  return answer.statusCode;
}

describe('image deletion', () => {
  test('looks up the image first and removes it from the cluster once Glance has deleted it', async () => {
    const { glance, images, url } = await open();
    const { id } = glance.add(ACTIVE);
    expect(await remove(url, id)).toBe(204);
    const hash = { algorithm: 'sha512', value: ACTIVE.os_hash_value };
    expect(images.forgotten).toMatchObject([{ ref: id, imageBytes: 1234, hash, dedupScope: 'project:project-1' }]);
    expect(glance.requests.map(({ line }) => line)).toEqual([`GET /v2/images/${id}`, `DELETE /v2/images/${id}`]);
  });

  test('reuses the metadata that Nova fetched earlier in the same action when deleting an image', async () => {
    const { glance, images, url } = await open();
    const { id } = glance.add(ACTIVE);
    const headers = { 'X-OpenStack-Request-ID': 'req-1', 'X-Auth-Token': 'hers' };
    await (await fetch(`${url}/v2/images/${id}`, { headers })).text();
    expect(await remove(url, id, headers)).toBe(204);
    expect(images.forgotten).toMatchObject([{ ref: id, imageBytes: 1234 }]);
    expect(glance.requests.map(({ line }) => line)).toEqual([`GET /v2/images/${id}`, `DELETE /v2/images/${id}`]);
  });

  test.for([403, 404, 409, 500])('keeps the cached image if Glance rejects the deletion with %i', async (status) => {
    const { glance, images, url } = await open();
    const { id } = glance.add(ACTIVE);
    glance.deleteStatus = status;
    expect(await remove(url, id)).toBe(status);
    expect(images.forgotten).toEqual([]);
  });

  test('forwards the deletion without touching the cache if the image has no data or its metadata is unavailable', async () => {
    const clock = createVirtualClock();
    const { glance, images, url } = await open({ clock, responseMs: 1000 });
    expect(await remove(url, glance.add().id)).toBe(204);
    const requested = Promise.withResolvers<void>();
    glance.onShow = () => (requested.resolve(), true); // never respond to the metadata request
    const removing = remove(url, glance.add(ACTIVE).id);
    await requested.promise;
    await clock.advance(1000);
    expect(await removing).toBe(204);
    expect(images.forgotten).toEqual([]);
  });

  test('responds to a deletion immediately, even if removing the image from the cluster fails or hangs', async () => {
    const { glance, images, url } = await open();
    images.onForget = () => Promise.reject(new Error('no peer is available'));
    expect(await remove(url, glance.add(ACTIVE).id)).toBe(204);
    images.onForget = () => new Promise(() => {});
    expect(await remove(url, glance.add(ACTIVE).id)).toBe(204);
    expect(images.forgotten.length).toBe(2);
  });
});
