// What waiting hosts and their offers experience when a read of the seeder fails, or its store is full.
import { CodedError, createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { idle, startGlanceSeeder } from './watching-seeder.ts';

const IMAGE_BYTES = 256 * 1024;
const PUBLIC = { visibility: 'public', owner: 'admin' };
const UNAVAILABLE = new CodedError('ORIGIN_UNAVAILABLE', 'HTTP 503');
const bytesOf = (seed: number): Uint8Array => createSeededRandom(seed).bytes(IMAGE_BYTES);

test.for([0, 2])('a fault of Glance of two seconds refuses no host, after %i earlier failures', async (failures) => {
  const { glance, watcher, ask, clock } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1), PUBLIC);
  glance.faults.read = UNAVAILABLE;
  for (let i = 0; i < failures; i += 1) {
    await clock.advance(10_000);
    await watcher.passNow();
    await idle(watcher);
  }
  expect(glance.use.opened).toHaveLength(failures);
  const states = new Set<string>();
  for (let ms = 0; ms < 5000; ms += 100) {
    if (ms === 2000) delete glance.faults.read;
    states.add((await ask({ kind: 'await', key })).state);
    await idle(watcher);
    await clock.advance(100);
  }
  expect([...states]).toEqual(['working', 'signed']);
});

test('hosts wait for a read that runs, however many have failed before', async () => {
  const { glance, watcher, ask, clock } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1));
  glance.faults.read = UNAVAILABLE;
  while ((await ask({ kind: 'await', key })).state !== 'refused') {
    await idle(watcher);
    await clock.advance(1000);
  }
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  await clock.advance(60_000);
  const answer = await ask({ kind: 'await', key });
  gate.resolve();
  expect(answer).toMatchObject({ state: 'working' });
});
