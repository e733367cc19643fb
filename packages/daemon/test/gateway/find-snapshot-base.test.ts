import { createHash } from 'node:crypto';
import { imageRef, publicScope, rawImageRef } from '@quarry/content';
import type { GlanceImage, PendingImage, Uploader } from '@quarry/gateway';
import { ingestImage } from '@quarry/image';
import type { NovaApi } from '@quarry/nova/host';
import { describe, expect, test, vi } from 'vitest';
import { diskImage } from '../../../image/test/support/any-image.ts';
import { createCacheBackedSwarm } from '../../../image/test/support/cache-backed-swarm.ts';
import { GOLDEN_SCOPE, ingestPrivate, TENANT_SCOPE } from '../../../image/test/support/private-images.ts';
import { streamOf } from '../../../image/test/support/streams.ts';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import { findSnapshotBase, type SnapshotBase } from '../../src/gateway/find-snapshot-base.ts';

const MIN_WAIT_MS = 30_000;
const MAX_WAIT_MS = 240_000;
const GOLDEN = imageRef('11111111-1111-4111-8111-111111111111');
const OTHER = imageRef('22222222-2222-4222-8222-222222222222');
const PUBLIC = imageRef('33333333-3333-4333-8333-333333333333');
const never = (): Promise<never> => new Promise(() => {});

const hostIdOf = (host: string): string => createHash('sha224').update(`tenant${host}`).digest('hex');

type Instance = NonNullable<Awaited<ReturnType<NovaApi['show']>>>;
const shelving: Instance = {
  vmState: 'active',
  taskState: 'shelving_image_uploading',
  image: GOLDEN,
  flavorGiB: 1,
  project: 'tenant',
  hostId: hostIdOf('this-host'),
};

/** Creates a host whose seeder has signed two private images and a public one. Glance allows both private images. */
async function start() {
  const [seeder, host] = [createTestNode(), createTestNode()];
  const golden = await ingestPrivate(seeder, GOLDEN, diskImage(2, 1), { scope: GOLDEN_SCOPE });
  const other = await ingestPrivate(seeder, OTHER, diskImage(2, 2), { scope: GOLDEN_SCOPE });
  const addRawImage = (key: typeof golden.key, dedupScope = key.dedupScope) => {
    const bytes = streamOf(new Uint8Array(diskImage(3, 3)));
    return ingestImage(seeder, { ref: rawImageRef(key.ref), dedupScope, rawImageOf: key, bytes });
  };
  await addRawImage({ ...other.key, ref: PUBLIC }, publicScope);
  const inGlance = ({ key }: typeof golden): GlanceImage => ({
    ...key,
    name: 'golden',
    baseImage: undefined,
    instance: undefined,
  });

  const show = vi.fn<NovaApi['show']>(async () => shelving);
  const findAllowed = vi.fn<Uploader['findAllowed']>(async (ref) => inGlance(ref === GOLDEN ? golden : other));
  const swarm = createCacheBackedSwarm(host.cache, [seeder]);
  const overdue = Promise.withResolvers<Awaited<Uploader['overdue']>>();
  const uploader = { caller: { headers: { 'x-auth-token': 'token' } }, findAllowed, overdue: overdue.promise };
  const readReplicaCapacity = vi.fn(async () => 2 ** 30);
  const reportUnsignedBase = vi.fn();
  const upload = new AbortController();
  const find = (changes: Partial<PendingImage> = {}, { hasNova = true, minWaitMs = MIN_WAIT_MS } = {}) => {
    const deps = {
      ...host,
      swarm,
      trust: { keys: [seeder.signer.publicKey] },
      nova: hasNova ? { show } : undefined,
      findNovaHost: async () => 'this-host',
      readReplicaCapacity,
      reportUnsignedBase,
    };
    const image = { ref: imageRef('snapshot'), dedupScope: TENANT_SCOPE, name: 'web-shelved', instance: 'web' };
    const options = { minWaitMs, signal: upload.signal };
    return findSnapshotBase(deps, { ...image, baseImage: undefined, ...changes }, uploader, options);
  };
  const allowed = inGlance(golden);
  return {
    seeder,
    host,
    swarm,
    golden,
    allowed,
    addRawImage,
    show,
    findAllowed,
    uploader,
    overdue,
    upload,
    find,
    readReplicaCapacity,
    reportUnsignedBase,
  };
}

type Site = Awaited<ReturnType<typeof start>>;

test('returns the image that Nova reports, and caches its descriptors but not its chunks', async () => {
  const { host, golden, show, uploader, find } = await start();
  expect(await find()).toEqual({ base: { key: golden.key, manifest: golden.manifest } });
  expect(show).toHaveBeenCalledWith('web', uploader.caller, expect.anything());
  expect(Array.from(host.cache.inventory(), ({ pack }) => pack)).toEqual(golden.manifest.packs);
  expect(host.clock.pending).toBe(0);
});

test("prefers the manifest of the base image's raw image", async () => {
  const { golden, addRawImage, find } = await start();
  const { manifest } = await addRawImage(golden.key);
  expect(await find()).toEqual({ base: { key: golden.key, manifest } });
});

test.for([false, true])('refuses a base image whose file borrows (unrelated raw image: %s)', async (hasRawImage) => {
  const { seeder, golden, allowed, addRawImage, show, findAllowed, find } = await start();
  await seeder.catalog.removeRecords(OTHER);
  const { key } = await ingestPrivate(seeder, OTHER, diskImage(2, 1), { base: golden });
  if (hasRawImage) await addRawImage(key);
  findAllowed.mockResolvedValue({ ...allowed, ...key });
  show.mockResolvedValue({ ...shelving, image: OTHER });
  expect(await find()).toEqual({ reason: `image ${OTHER} itself borrows chunks from another image` });
});

test('refuses a base image whose raw image borrows, even if its file has been signed again', async () => {
  const { seeder, golden, find } = await start();
  const base = await ingestPrivate(seeder, 'ancestor', diskImage(2, 4), { scope: GOLDEN_SCOPE });
  const source = { ref: rawImageRef(GOLDEN), dedupScope: GOLDEN_SCOPE, rawImageOf: golden.key };
  await ingestImage(seeder, { ...source, bytes: streamOf(new Uint8Array(diskImage(2, 4))) }, { base });
  expect(await find()).toEqual({ reason: `image ${GOLDEN} itself borrows chunks from another image` });
});

test('borrows, and asks a seeder to sign the base image, if only its raw image can be found', async () => {
  const { seeder, golden, addRawImage, reportUnsignedBase, find } = await start();
  const { manifest } = await addRawImage(golden.key);
  await find();
  expect(reportUnsignedBase).not.toHaveBeenCalled();
  await seeder.catalog.removeRecords(GOLDEN);
  expect(await find()).toEqual({ base: { key: golden.key, manifest } });
  expect(reportUnsignedBase).toHaveBeenCalledOnce();
});

test.for([OTHER, PUBLIC])('ignores a base_image_ref property of %s', async (baseImage) => {
  const { findAllowed, find } = await start();
  expect((await find({ baseImage })).base?.key.ref).toBe(GOLDEN);
  expect(findAllowed.mock.calls.map(([ref]) => ref)).toEqual([GOLDEN]);
});

test('asks Glance on every shelve, even if the base image is cached', async () => {
  const { host, golden, findAllowed, find } = await start();
  await find();
  await host.catalog.putManifest(golden.manifest);
  await host.catalog.putRecord(golden.record);
  findAllowed.mockResolvedValue(undefined);
  expect((await find()).base).toBeUndefined();
});

test.for<[string, Partial<PendingImage>]>([
  ['belongs to no instance', { instance: undefined }],
  ['is not named like a shelved snapshot', { name: 'backup' }],
  ['is public', { dedupScope: publicScope }],
])('makes no request for an upload that %s', async ([, changes]) => {
  const { show, find } = await start();
  expect(await find(changes)).toEqual({});
  expect(show).not.toHaveBeenCalled();
});

test('reports no reason for a public base image, and asks Glance only if it has no signed raw image', async () => {
  const { allowed, show, findAllowed, find } = await start();
  show.mockResolvedValueOnce({ ...shelving, image: PUBLIC });
  expect(await find()).toEqual({});
  expect(await find({ baseImage: PUBLIC }, { hasNova: false })).toEqual({});
  expect(findAllowed).not.toHaveBeenCalled();
  findAllowed.mockResolvedValue({ ...allowed, dedupScope: publicScope });
  expect(await find()).toEqual({});
});

test('reports that nova.url is missing instead of trusting base_image_ref', async () => {
  const { find } = await start();
  expect(await find({ baseImage: GOLDEN }, { hasNova: false })).toEqual({
    reason: expect.stringContaining('nova.url'),
  });
});

const failure = new Error('HTTP 503');
test.for<[string, string, (site: Site) => unknown]>([
  ['Nova does not know the instance', 'is shelving', ({ show }) => show.mockResolvedValue(undefined)],
  [
    'the instance is being unshelved',
    'is shelving',
    ({ show }) => show.mockResolvedValue({ ...shelving, taskState: 'unshelving' }),
  ],
  [
    'the instance is only being snapshotted',
    'is shelving',
    ({ show }) => show.mockResolvedValue({ ...shelving, taskState: 'image_uploading' }),
  ],
  ['the instance has no image', 'no image', ({ show }) => show.mockResolvedValue({ ...shelving, image: undefined })],
  ['the image ID is not valid', 'no image', ({ show }) => show.mockResolvedValue({ ...shelving, image: '../x' })],
  [
    'the instance is on another host',
    'another host',
    ({ show }) => show.mockResolvedValue({ ...shelving, hostId: hostIdOf('other-host') }),
  ],
  [
    'a replica could not pin the image',
    'replica capacity',
    ({ readReplicaCapacity, golden }) => readReplicaCapacity.mockResolvedValue(golden.manifest.imageBytes),
  ],
  ['the Nova API fails', 'the Nova API failed: HTTP 503', ({ show }) => show.mockRejectedValue(failure)],
  ['Glance refuses the image', 'not available', ({ findAllowed }) => findAllowed.mockResolvedValue(undefined)],
  ['Glance fails', 'Glance failed: HTTP 503', ({ findAllowed }) => findAllowed.mockRejectedValue(failure)],
])('returns only a reason if %s', async ([, reason, arrange]) => {
  const site = await start();
  await arrange(site);
  expect(await site.find({ baseImage: GOLDEN })).toEqual({ reason: expect.stringContaining(reason) });
  expect(site.host.clock.pending).toBe(0);
  await site.seeder.catalog.removeRecords(GOLDEN);
  await site.find({ baseImage: GOLDEN });
  expect(site.reportUnsignedBase).not.toHaveBeenCalled();
});

test.for<[string, (site: Site) => unknown]>([
  ['is not signed', ({ seeder }) => seeder.catalog.removeRecords(GOLDEN)],
  [
    'has changed its owner since it was signed',
    ({ findAllowed, allowed }) => findAllowed.mockResolvedValue({ ...allowed, dedupScope: TENANT_SCOPE }),
  ],
])('asks a seeder to sign an authorized base image that %s', async ([, arrange]) => {
  const site = await start();
  await arrange(site);
  expect(await site.find({ baseImage: OTHER })).toEqual({ reason: expect.stringContaining('not signed yet') });
  const { ref, imageBytes, hash } = site.allowed;
  expect(site.reportUnsignedBase.mock.calls).toEqual([[{ ref, imageBytes, hash }]]);
  expect(site.host.clock.pending).toBe(0);
});

describe('the deadline', () => {
  /** Starts a search, and returns a function that advances the clock and returns the result, if there is one. */
  function follow({ host, find }: Site, minWaitMs = MIN_WAIT_MS) {
    let result: SnapshotBase | undefined;
    void find({}, { minWaitMs }).then((found) => (result = found));
    return async (ms: number): Promise<SnapshotBase | undefined> => {
      await host.clock.advance(ms);
      return result;
    };
  }
  const timedOut = { reason: 'the Nova API did not respond in time' };

  test.for<[string, (site: Site) => unknown]>([
    ['the Nova API', ({ show }) => show.mockImplementation(never)],
    ['Glance', ({ findAllowed }) => findAllowed.mockImplementation(never)],
    ['the seeders', ({ swarm }) => vi.spyOn(swarm, 'findRecords').mockImplementation(never)],
  ])('waits for %s for the minimum time if the upload has already finished', async ([service, hang]) => {
    const site = await start();
    hang(site);
    site.overdue.resolve('finished');
    const after = follow(site);
    expect(await after(MIN_WAIT_MS - 1)).toBeUndefined();
    expect(await after(1)).toEqual({ reason: `${service} did not respond in time` });
  });

  test('gives up as soon as the upload is blocked', async () => {
    const site = await start();
    site.show.mockImplementation(never);
    const after = follow(site);
    expect(await after(1)).toBeUndefined();
    site.overdue.resolve('blocked');
    expect(await after(0)).toEqual(timedOut);
  });

  test('waits beyond the minimum time until the upload finishes, and then cancels its request', async () => {
    const site = await start();
    site.show.mockImplementation(never);
    const after = follow(site);
    expect(await after(2 * MIN_WAIT_MS)).toBeUndefined();
    site.overdue.resolve('finished');
    expect(await after(0)).toEqual(timedOut);
    expect(site.show.mock.lastCall?.[2]?.signal?.aborted).toBe(true);
  });

  test.for([MIN_WAIT_MS, 2 * MAX_WAIT_MS])(
    'gives up after four minutes or the minimum time of %i ms, whichever is longer',
    async (minWaitMs) => {
      const site = await start();
      site.show.mockImplementation(never);
      const after = follow(site, minWaitMs);
      expect(await after(Math.max(minWaitMs, MAX_WAIT_MS) - 1)).toBeUndefined();
      expect(await after(1)).toEqual(timedOut);
    },
  );

  test("rejects with the signal's reason if the upload is aborted", async () => {
    const { host, show, upload, find } = await start();
    show.mockImplementation(never);
    const finding = find();
    upload.abort(failure);
    await expect(finding).rejects.toBe(failure);
    expect(host.clock.pending).toBe(0);
  });
});
