import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import { sampleManifest } from '@quarry/content/conformance';
import { createVirtualClock, isDiskFault, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test, vi } from 'vitest';
import { addWhole } from '../../content/test/conformance/pack-cache/subject.ts';
import { openOptionalCache } from '../src/index.ts';

async function openCache(directory?: string) {
  const root = directory ?? (await mkdtemp(join(tmpdir(), 'quarry-optional-')));
  onTestFinished(() => rm(root, { recursive: true, force: true }));
  const clock = createVirtualClock();
  const deps = { clock, logger: silentLogger, onFault() {} };
  const cache = await openOptionalCache(deps, { directory: root, hangMs: 3000 });
  onTestFinished(() => cache.close());
  return { cache, clock, root };
}

test('rejects opening a cache directory that is already in use', async () => {
  const { root } = await openCache();
  await expect(openCache(root)).rejects.toMatchObject({ code: 'CACHE_LOCKED' });
});

test.each(['garbage', 'quarry-cache 99\n'])(
  'leaves a cache whose FORMAT file contains %j untouched, and opens it once the file is fixed',
  async (text) => {
    const root = await mkdtemp(join(tmpdir(), 'quarry-optional-'));
    await writeFile(join(root, 'FORMAT'), text);
    const { cache, clock } = await openCache(root);
    expect([cache.loss().aborted, await readFile(join(root, 'FORMAT'), 'utf8')]).toEqual([true, text]);
    await rm(join(root, 'FORMAT'));
    await clock.advance(5000);
    await vi.waitFor(() => expect(cache.loss().aborted).toBe(false), { timeout: 60_000 });
  },
);

test('a reference acquired before the cache opens protects its pack afterwards', async () => {
  const first = await openCache();
  const { id } = (await addWhole(first.cache.packs, { seed: 1 })).descriptor;
  await first.cache.close();
  const formatFile = join(first.root, 'FORMAT');
  const format = await readFile(formatFile);
  await writeFile(formatFile, 'garbage');
  const { cache, clock } = await openCache(first.root);
  const reference = cache.packs.reference([id]);
  await expect(cache.packs.evict(0)).rejects.toMatchObject({ code: 'CACHE_IO' });
  await writeFile(formatFile, format);
  await clock.advance(5000);
  await vi.waitFor(() => expect(cache.loss().aborted).toBe(false), { timeout: 60_000 });
  expect(await cache.packs.evict(0)).toMatchObject({ evictedPacks: 0 });
  reference.release();
  expect(await cache.packs.evict(0)).toMatchObject({ evictedPacks: 1 });
});

test('treats a file system without lock support as a disk fault', async () => {
  const failure = { message: 'IO error: lock /index/LOCK: No locks available', code: 'LEVEL_LOCKED' };
  const spy = vi.spyOn(Worker.prototype, 'postMessage').mockImplementation(function (this: Worker, { id }) {
    queueMicrotask(() => this.emit('message', { id, reply: { failure } }));
  });
  onTestFinished(() => spy.mockRestore());
  const { cache } = await openCache();
  expect(isDiskFault(cache.loss().reason)).toBe(true);
});

test('a slow sync neither fails putManifest nor marks the cache as failing', async () => {
  const { cache, clock } = await openCache();
  const synced = Promise.withResolvers<void>();
  const post = Reflect.get(Worker.prototype, 'postMessage');
  const spy = vi.spyOn(Worker.prototype, 'postMessage').mockImplementation(function (this: Worker, message) {
    if (message.task[0] === 'write') void synced.promise.then(() => post.call(this, message));
    else post.call(this, message);
  });
  onTestFinished(() => spy.mockRestore());
  const putting = cache.images.putManifest(sampleManifest(1));
  await clock.advance(4000);
  const isFailing = cache.isFailing();
  synced.resolve();
  await putting;
  expect(isFailing).toBe(false);
});
