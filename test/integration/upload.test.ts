// Tests uploads through the gateway to a real Glance, sent the way Nova sends them.
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import http from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { createGlanceClient, startGlance, type Glance, type GlanceClient } from '@quarry/rig/openstack';
import { silentLogger, systemClock } from '@quarry/runtime';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { createGateway, type Gateway } from '../../packages/gateway/src/index.ts';
import {
  createIngestingImages,
  type IngestingImages,
} from '../../packages/gateway/test/upload/support/ingesting-images.ts';
import { blocks, startUploadGateway } from '../../packages/gateway/test/upload/support/upload-gateway.ts';
import { uploadLikeNova } from '../../packages/gateway/test/upload/support/upload-like-nova.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';

const run = promisify(execFile);
const MIB = 2 ** 20;
const extraConfig = `[DEFAULT]\nimage_size_cap = ${16 * MIB}\n`;
const PATCH = 'application/openstack-images-v2.1-json-patch';

describeWithGlance('an upload through the gateway', () => {
  let dir: string;
  let glance: Glance;
  let images: IngestingImages;
  let gateway: Gateway | undefined;
  let url: string;
  let client: GlanceClient;

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'quarry-upload-'));
    glance = await startGlance({ dir, extraConfig });
  });

  afterEach(async () => {
    await gateway?.close({ graceMs: 0 });
    gateway = undefined;
  });

  afterAll(async () => {
    await glance?.stop();
    await rm(dir, { recursive: true, force: true });
  });

  async function open(): Promise<void> {
    images = createIngestingImages();
    const observer = { answered: () => {}, served: () => {}, uploaded: () => {} };
    const deps = { images, observer, clock: systemClock, logger: silentLogger };
    gateway = createGateway(deps, { glance: { url: glance.url } });
    const { port } = await gateway.listen({ host: '127.0.0.1', port: 0 });
    url = `http://127.0.0.1:${port}`;
    client = createGlanceClient(url);
  }

  /** Creates a queued image as Nova does: first without formats, which a PATCH request then sets. */
  async function createQueued(): Promise<string> {
    const created = await fetch(`${url}/v2/images`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ name: 'vm-shelved', visibility: 'private', image_type: 'snapshot' }),
    });
    const { id } = (await created.json()) as { id: string };
    const changes = ['disk_format', 'container_format'].map((name) => {
      return { op: 'replace', path: `/${name}`, value: name === 'disk_format' ? 'raw' : 'bare' };
    });
    const body = JSON.stringify(changes);
    const patched = await fetch(`${url}/v2/images/${id}`, {
      method: 'PATCH',
      headers: { 'content-type': PATCH },
      body,
    });
    expect([created.status, patched.status]).toEqual([201, 200]);
    return id;
  }

  const put = (to: string, id: string, bytes: number, headers: Record<string, string> = {}) =>
    uploadLikeNova({ url: to, path: `/v2/images/${id}/file`, headers, bytes: blocks(bytes) });

  async function statusOf(id: string): Promise<string> {
    return (await client.getImage(id)).status;
  }

  test('stores the same data in Glance and on the host, and rejects a second upload with 409', async () => {
    await open();
    const id = await createQueued();
    const sent = 9 * MIB + 11;
    expect((await put(url, id, sent)).status).toBe(204);
    const whole = Buffer.concat([...blocks(sent)]);
    const record = await client.getImage(id);
    const hash = createHash('sha512').update(whole).digest('hex');
    expect(record).toMatchObject({ status: 'active', size: sent, os_hash_algo: 'sha512', os_hash_value: hash });
    expect(images.published.get(id)?.bytes.equals(whole)).toBe(true);
    expect(images.published.get(id)?.image.dedupScope).toBe('project:unowned');
    const again = await put(url, id, 2 * MIB);
    expect([again.status, again.headers['x-openstack-request-id']]).toEqual([409, expect.stringMatching(/^req-/)]);
    expect((await client.getImage(id)).os_hash_value).toBe(hash);
    await client.delete(id);
    expect(images.forgotten.map(({ ref, imageBytes }) => [ref, imageBytes])).toEqual([[id, sent]]);
  });

  test('returns the same errors as Glance does for rejected uploads', async () => {
    await open();
    const nobody = '1c6b6b63-6f37-4d4a-9d6e-2f0f8b2f6a10';
    const responses = async (to: string): Promise<unknown[]> => {
      const id = await createQueued();
      // Glance rejects three of these uploads without reading the body. Omit the body to avoid EPIPE.
      const unreadBytes = to === glance.url ? 0 : MIB;
      // Glance resets the connection if much of a rejected body is unread, so exceed its limit by only one byte.
      const oversizedBytes = to === glance.url ? 16 * MIB + 1 : 40 * MIB;
      const all = [
        await put(to, id, unreadBytes, { 'Content-Type': 'text/plain' }),
        await put(to, nobody, unreadBytes),
        await put(to, id, oversizedBytes), // exceeds image_size_cap
        await put(to, id, MIB),
        await put(to, id, unreadBytes),
      ];
      return all.map(({ status, body, headers }) => [status, body.replaceAll(id, 'ID'), headers['content-type']]);
    };
    const direct = await responses(glance.url);
    expect(await responses(url)).toEqual(direct);
    expect(direct.map((answer) => (answer as unknown[])[0])).toEqual([415, 404, 413, 204, 409]);
    expect(images.published.size).toBe(1);
  });

  test('returns 410 if the image is deleted during the upload', async () => {
    await open();
    const id = await createQueued();
    const bytes = async function* (): AsyncGenerator<Buffer> {
      yield* blocks(2 * MIB);
      while ((await statusOf(id)) !== 'saving');
      await client.delete(id);
      yield* blocks(MIB);
    };
    const answer = await uploadLikeNova({ url, path: `/v2/images/${id}/file`, bytes: bytes() });
    expect(answer.status).toBe(410);
    expect(images.published.size).toBe(0);
  });

  test('leaves the image queued and caches nothing if the client aborts', async () => {
    await open();
    const id = await createQueued();
    const headers = { 'Content-Type': 'application/octet-stream' };
    const request = http.request(`${url}/v2/images/${id}/file`, { method: 'PUT', headers });
    request.on('error', () => {});
    request.write(Buffer.alloc(3 * MIB));
    while ((await statusOf(id)) !== 'saving');
    request.destroy();
    while ((await statusOf(id)) !== 'queued');
    while (images.ingesting > 0) await new Promise((resolve) => setImmediate(resolve));
    expect(images.published.size).toBe(0);
    expect((await put(url, id, MIB)).status).toBe(204); // Glance accepts a new upload
  });
});

describeWithGlance('a glanceclient upload with a service token', () => {
  // Without Quarry, glanceclient retries after either status with an empty body, which Glance accepts as the image.
  test.for([401, 503] as const)('is not resent to Glance after a %i response', async (status) => {
    const { glance, url, close } = await startUploadGateway();
    try {
      const { id } = glance.add();
      glance.puts = [(scene) => scene.answer(status), (scene) => scene.take()];
      const script = join(import.meta.dirname, 'support', 'upload-with-glanceclient.py');
      const { stdout } = await run('/usr/bin/python3', [script, url, id], { env: { PATH: '/usr/bin:/bin' } });
      expect(stdout.trim()).toBe('HTTPBadGateway');
      expect(glance.requests.filter(({ line }) => line.startsWith('PUT')).length).toBe(1);
      expect(glance.data.size).toBe(0);
    } finally {
      await close();
    }
  });
});
