import { createHash } from 'node:crypto';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  createTestNetwork,
  curlArguments,
  deleteRequest,
  runToEnd,
  unshelveRequests,
  type NovaRequest,
} from '@quarry/rig';
import { createLifecycle, systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { RunContext } from '../../src/download-method.ts';
import { startLoadTestGlance } from '../../src/glance/load-test-glance.ts';
import type { LoadTestGlance } from '../../src/glance/load-test-glance.ts';
import { describeWithNetwork } from '../../../../test/setup/describe-with-network.ts';
import { smallStorm } from '../support/small-storm.ts';

describeWithNetwork('load test Glance', () => {
  const options = { signal: new AbortController().signal };
  const lifecycle = createLifecycle();
  const bytes = [100_000, 200_000].map((size) => Uint8Array.from({ length: size }, (_, i) => (i * size) % 249));
  let directory: string;
  let context: Omit<RunContext, 'glance'>;
  let glance: LoadTestGlance;

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-sg-'));
    const small = smallStorm('', { hosts: 2 });
    const [image] = small.images;
    if (!image) throw new Error('no image');
    const storm = { ...small, images: [image, { ...image, name: 'late' }], shelves: [{ host: 1, image: 1, atMs: 0 }] };
    const network = await createTestNetwork({ clock: systemClock, lifecycle }, { storm, signal: options.signal });
    const files = await Promise.all(
      bytes.map(async (data, index) => {
        const path = join(directory, `${index}.img`);
        await writeFile(path, data);
        const sha512 = createHash('sha512').update(data).digest('hex');
        return { name: `image ${index}`, path, sizeBytes: data.length, sha512 };
      }),
    );
    const images = { files, countWrongBytes: async () => 0 };
    const tools = { clock: systemClock, note: () => {}, progress: () => {} };
    context = { ...tools, ...options, storm, network, images, directory, lifecycle };
    glance = await startLoadTestGlance(context);
  });
  afterAll(async () => {
    await lifecycle.close();
    await rm(directory, { recursive: true });
  });

  const read = async (...more: readonly NovaRequest[]): Promise<Uint8Array> => {
    const file = join(directory, 'received');
    const args = curlArguments([...unshelveRequests(glance.id(0) ?? ''), ...more], { ...glance, file });
    await runToEnd(['curl', ...args], { ...options, prefix: context.network.hosts[0]?.prefix ?? [] });
    return new Uint8Array(await readFile(file));
  };

  test('serves an image to a host and counts the bytes sent', async () => {
    expect(glance.url).toBe(`http://${context.network.origin.address}:9292`);
    expect(await read()).toEqual(bytes[0]);
    expect(await context.network.originOutBytes(options)).toBeGreaterThan(100_000);
    expect(await glance.sentBytes(options)).toBe(100_000);
  });

  test('has no ID for an image that is shelved during the storm until the upload is recorded', () => {
    expect(glance.id(1)).toBeUndefined();
    glance.setId(1, 'x');
    expect(glance.id(1)).toBe('x');
  });

  test('fails image downloads while a failure mode is set, and recovers afterwards', async () => {
    await glance.setFailing('errors', options);
    await expect(read()).rejects.toThrow('503');
    await glance.setFailing('truncates', options);
    await expect(read()).rejects.toThrow('curl');
    await glance.setFailing('works', options);
    expect(await read()).toEqual(bytes[0]);
  });

  test('deletes an image from the store without deleting its source file', async () => {
    const stored = join(directory, 'glance', 'images', glance.requireId(0));
    expect(new Uint8Array(await readFile(stored))).toEqual(bytes[0]);
    await read(deleteRequest(glance.id(0) ?? ''));
    await expect(readFile(stored)).rejects.toThrow('ENOENT');
    expect(new Uint8Array(await readFile(context.images.files[0]?.path ?? ''))).toEqual(bytes[0]);
  });

  test('reports the underlying error if Glance fails to start', async () => {
    const other = await startLoadTestGlance({
      ...context,
      network: { ...context.network, origin: { ...context.network.origin, address: '10.255.255.254' } },
    }).catch((error: unknown) => error);
    expect(other).toMatchObject({ code: 'STORM_PART_FAILED', message: expect.stringContaining('EADDRNOTAVAIL') });
  });
});
