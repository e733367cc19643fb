// Tests the origins that read from Glance against a real Glance. The cases that need a fake Glance (a store without
// range support, and unusual status codes) are in packages/origin/test.
import { createHash } from 'node:crypto';
import { mkdtemp, rm, truncate, unlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import type { ImageRef, Origin, OriginImage } from '@quarry/content';
import { originSuite } from '@quarry/content/conformance';
import type { OriginSubject } from '@quarry/content/conformance';
import { createGlanceOrigin, originDefaults } from '@quarry/origin';
import { startGlance, type Glance } from '@quarry/rig/openstack';
import { createVirtualClock, systemClock } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { QUEUED_TIMEOUTS } from '../../packages/origin/src/call-scope.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';

const MIB = 2 ** 20;

let dir: string;
let glance: Glance;

async function put(bytes: Uint8Array): Promise<ImageRef> {
  return imageRef((await glance.createImage({ name: 'vm-shelved', diskFormat: 'raw', bytes })).id);
}

/** Deletes each test's images when the test finishes, because the conformance suite lists all images. */
function subjectOf(origin: Origin): OriginSubject {
  const refs = new Set<ImageRef>();
  const remove = async (ref: ImageRef): Promise<void> => {
    refs.delete(ref);
    await glance.delete(ref);
  };
  return {
    origin,
    remove,
    async put(bytes) {
      const ref = await put(bytes);
      refs.add(ref);
      return ref;
    },
    async dispose() {
      await origin.close();
      for (const ref of refs) await remove(ref);
    },
  };
}

describeWithGlance('Glance as an origin', () => {
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'quarry-glance-'));
    glance = await startGlance({ dir });
  });
  afterAll(async () => {
    await glance?.stop();
    await rm(dir, { recursive: true, force: true });
  });

  originSuite('Glance over HTTP', {
    capabilities: { hasRanges: true, hasHashes: true, isReplaceable: false },
    rangeRuns: 10,
    create: async () => subjectOf(createGlanceOrigin({ clock: systemClock }, { url: glance.url })),
  });

  const origins: Origin[] = [];
  afterEach(async () => {
    for (const origin of origins.splice(0)) await origin.close();
  });
  const originWithClock = (): { origin: Origin; clock: VirtualClock } => {
    const clock = createVirtualClock();
    const origin = createGlanceOrigin({ clock }, { url: glance.url });
    origins.push(origin);
    return { origin, clock };
  };

  test("returns the hash that Glance computed, and the image's name and format", async () => {
    const bytes = Buffer.from('granite');
    const { origin } = originWithClock();
    const image = await origin.describe(await put(bytes));
    const value = createHash('sha512').update(bytes).digest('hex');
    expect(image).toMatchObject({
      name: 'vm-shelved',
      format: 'raw',
      imageBytes: 7,
      hash: { algorithm: 'sha512', value },
    });
  });

  test('reports that a queued image has no data', async () => {
    const { origin } = originWithClock();
    const { id } = await glance.createImage({ name: 'queued', diskFormat: 'raw' });
    await expectCode(origin.describe(imageRef(id)), 'ORIGIN_NO_DATA');
    // Glance responds to a request for the data with 204, and to a range request with 500 (a Glance bug).
    const image: OriginImage = {
      ref: imageRef(id),
      name: '',
      imageBytes: 10,
      hash: undefined,
      format: undefined,
      version: '',
    };
    await expectCode(readAll(origin.open(image)), 'ORIGIN_NO_DATA');
    await expectCode(readAll(origin.open(image, { offset: 5 })), 'ORIGIN_UNAVAILABLE');
  });

  test('reports a deactivated image as forbidden', async () => {
    const { origin } = originWithClock();
    const ref = await put(Buffer.from('granite'));
    await glance.deactivate(ref);
    await expectCode(origin.describe(ref), 'ORIGIN_FORBIDDEN');
    await glance.reactivate(ref);
    await origin.describe(ref);
  });

  test('reports a deleted image as not found, even if it was described before the deletion', async () => {
    const { origin } = originWithClock();
    const ref = await put(Buffer.from('granite'));
    const image = await origin.describe(ref);
    await glance.delete(ref);
    await expectCode(origin.describe(ref), 'ORIGIN_NOT_FOUND');
    await expectCode(readAll(origin.open(image)), 'ORIGIN_NOT_FOUND');
    await expectCode(readAll(origin.open(image, { offset: 1 })), 'ORIGIN_NOT_FOUND');
  });

  test('reports that an image has no data if its file is missing from the store', async () => {
    const { origin } = originWithClock();
    const image = await origin.describe(await put(Buffer.from('granite')));
    await unlink(join(glance.imagesDir, image.ref));
    await expectCode(readAll(origin.open(image)), 'ORIGIN_NO_DATA');
    await expectCode(readAll(origin.open(image, { offset: 1 })), 'ORIGIN_NO_DATA');
  });

  test('reports a stall for a truncated image file, because Glance keeps the connection open without sending data', async () => {
    const { origin, clock } = originWithClock();
    const image = await origin.describe(await put(Buffer.alloc(4 * MIB, 7)));
    await truncate(join(glance.imagesDir, image.ref), 3 * MIB);
    const stream = origin.open(image)[Symbol.asyncIterator]();
    for (let received = 0; received < 3 * MIB;) received += ((await stream.next()).value as Uint8Array).length;
    const next = stream.next();
    next.catch(() => {});
    await clock.advance(originDefaults.idleTimeoutMs);
    await expectCode(next, 'ORIGIN_STALLED');
  });

  test('reports a stall while Glance hangs, and succeeds once Glance resumes', async () => {
    const { origin, clock } = originWithClock();
    const ref = await put(Buffer.from('granite'));
    await glance.pause();
    const describing = origin.describe(ref);
    describing.catch(() => {});
    await clock.advance(QUEUED_TIMEOUTS * originDefaults.idleTimeoutMs);
    await expectCode(describing, 'ORIGIN_STALLED');
    glance.resume();
    expect((await origin.describe(ref)).imageBytes).toBe(7);
  });

  test('reports a stall if Glance hangs in the middle of a response body', async () => {
    const { origin, clock } = originWithClock();
    const image = await origin.describe(await put(Buffer.alloc(32 * MIB, 7)));
    let received = 0;
    const reading = (async () => {
      for await (const buffer of origin.open(image)) {
        if (received === 0) await glance.pause();
        received += buffer.length;
      }
    })();
    let isOver = false;
    reading.catch(() => (isOver = true));
    // The read first consumes data that the kernel has already received, so one timeout may not be enough.
    while (!isOver) await clock.advance(originDefaults.idleTimeoutMs);
    await expectCode(reading, 'ORIGIN_STALLED');
    expect(received).toBeLessThan(32 * MIB);
    glance.resume();
    expect((await readAll(origin.open(image))).length).toBe(32 * MIB);
  });

  test('reports a retryable error if Glance is down', async () => {
    const { origin } = originWithClock();
    const ref = await put(Buffer.from('granite'));
    await origin.describe(ref);
    await glance.stop();
    await expect(origin.describe(ref)).rejects.toMatchObject({ code: 'ORIGIN_UNAVAILABLE', canRetry: true });
  });
});

async function readAll(stream: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const buffers: Uint8Array[] = [];
  for await (const buffer of stream) buffers.push(buffer);
  return Buffer.concat(buffers);
}

async function expectCode(work: Promise<unknown>, code: string): Promise<void> {
  await expect(work).rejects.toMatchObject({ code });
}
