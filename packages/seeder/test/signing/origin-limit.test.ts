// Hosts that are waiting for an image can tell that the seeder is queued rather than stalled, and their image does not
// wait behind others.
import { imageRef } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import { limitedOrigin } from '@quarry/download';
import { createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createReadOpener } from '../../../tracker/src/quota/origin-reads.ts';
import type { Demand, Read } from '../../../tracker/src/quota/quota-requests.ts';
import type { RawImageBuilder } from '../../src/raw-images/index.ts';
import { createTestSeeder } from '../test-seeder.ts';

function putImage(origin: ReturnType<typeof createMemoryOrigin>, name: string) {
  origin.put(imageRef(name), createSeededRandom(name.length).bytes(70_000));
  return origin.describe(imageRef(name));
}

test.for(['an origin slot', 'bandwidth', 'the raw image of its base image', 'an unresponsive origin'])(
  'reports a waiting image as queued unless the origin is unresponsive (waiting for %s)',
  async (cause) => {
    const reached = Promise.withResolvers<void>();
    const gate = Promise.withResolvers<void>();
    const waitFor = async (what: string): Promise<void> => {
      if (what !== cause) return;
      reached.resolve();
      await gate.promise;
    };
    const rawImageBuilder: Partial<RawImageBuilder> = {
      awaitBaseImage: () => waitFor('the raw image of its base image'),
    };
    const { signing } = createTestSeeder({ rawImageBuilder: rawImageBuilder as RawImageBuilder });
    const files = createMemoryOrigin();
    const open: typeof files.open = async function* open(image, options) {
      await waitFor('an unresponsive origin');
      yield* files.open(image, options);
    };
    const read = { take: () => waitFor('bandwidth'), release() {} };
    const origin = limitedOrigin(
      { ...files, open },
      { openOriginRead: () => waitFor('an origin slot').then(() => read) },
    );
    const signed = signing.signImage(origin, await putImage(files, 'disk'), {});
    const isQueued = (): boolean => signing.running.values().some((progress) => progress.isQueued);
    await reached.promise;
    expect(isQueued()).toBe(cause !== 'an unresponsive origin');
    expect(signing.workedBytes()).toBe(0);
    gate.resolve();
    await signed;
    expect(isQueued()).toBe(false);
  },
);

test('queues an image that a host is waiting for behind at most one other image for an origin slot', async () => {
  const { signing, clock } = createTestSeeder();
  const demand = { reads: new Set<Read>() } as Demand;
  const gate = Promise.withResolvers<void>();
  const openRead = createReadOpener(clock, demand, { take: () => gate.promise, refresh() {} });
  const files = createMemoryOrigin();
  let opened = 0;
  const origin = limitedOrigin(files, {
    openOriginRead(options) {
      opened += 1;
      return openRead(options);
    },
  });
  const signed: Promise<unknown>[] = [];
  for (const name of ['a', 'b', 'c', 'd', 'awaited']) {
    const isAwaited = (): boolean => name === 'awaited';
    signed.push(signing.signImage(origin, await putImage(files, name), { isAwaited, hasDownload: isAwaited }));
    await expect.poll(() => opened, { interval: 1 }).toBe(isAwaited() ? 2 : 1);
  }
  const queued = demand.reads.size;
  gate.resolve();
  await Promise.all(signed);
  expect(queued).toBe(2);
});
