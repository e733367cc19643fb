import { createHash } from 'node:crypto';
import { setImmediate } from 'node:timers/promises';
import { dedupScope, imageRef, rawImageRef, signImageRecord } from '@quarry/content';
import type { ImageCatalog, ImageHash, OriginReadLimiter, PackCache, Signer, Swarm } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import type { GlanceImage, ImageService } from '@quarry/gateway';
import { createCompute, ingestImage } from '@quarry/image';
import { CodedError, createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { createDownloadTable } from '@quarry/download/history';
import { expect, test } from 'vitest';
import { createGatewayImages } from '../../src/gateway/gateway-images.ts';
import { createSigner } from '../support/signer.ts';

const bytes = createSeededRandom(1).bytes(3 * 2 ** 20);
const image: GlanceImage = {
  ref: imageRef('private'),
  dedupScope: dedupScope('project:p1'),
  baseImage: undefined,
  instance: undefined,
  name: 'private',
  imageBytes: bytes.length,
  hash: { algorithm: 'sha256', value: createHash('sha256').update(bytes).digest('hex') },
};
const { signal } = new AbortController();

/** Creates the gateway's image service in a cluster where no seeder signs images. */
function service(
  publishers: readonly Uint8Array[] = [],
  reads: Partial<OriginReadLimiter> = {},
  ownSigner: Signer = createSigner(),
  overrides: Partial<Parameters<typeof createGatewayImages>[0]> = {},
): {
  readonly images: ImageService;
  readonly disk: { readonly cache: PackCache; readonly catalog: ImageCatalog };
  /** Stores a forged record from another node that maps the ID and hash of `image` to different data. */
  readonly plantFalseRecord: () => Promise<void>;
} {
  const swarm: Swarm & OriginReadLimiter = {
    findRecords: async () => [],
    findManifest: async () => undefined,
    findDescriptor: async () => undefined,
    fetch: () => Promise.reject(new Error('unexpected swarm fetch')),
    openOriginRead: async () => ({ take: async () => {}, release: () => {} }),
    awaitSignature: () => Promise.reject(new CodedError('SWARM_NOT_SIGNED', 'no seeder is running')),
    reportNoSource() {},
  };
  const disk = { cache: createMemoryPackCache(), catalog: createMemoryImageCatalog() };
  const base = { clock: createVirtualClock(), random: createSeededRandom(2), logger: silentLogger };
  const images = createGatewayImages(
    {
      ...disk,
      ...base,
      swarm,
      downloads: createDownloadTable(base),
      nova: undefined,
      findNovaHost: async () => undefined,
      readReplicaCapacity: async () => 0,
      reads: { ...swarm, ...reads },
      compute: createCompute({ maxThreads: 0 }),
      signer: ownSigner,
      trust: { keys: publishers },
      onRequested: () => {},
      forget: async () => {},
      stayWithinBudget: async () => {},
      isPinned: () => false,
      isSharedDisk: async () => false,
      reachableBytes: async () => Infinity,
      isIsolated: () => false,
      hasSeeder: () => false,
      growHeap: () => {},
      noteCaller() {},
      reportUpload: () => {},
      reportUnsignedBase: () => {},
      ...overrides,
    },
    { stallMs: 30_000 },
  );
  const plantFalseRecord = async (): Promise<void> => {
    const signer = createSigner();
    const other = base.random.bytes(bytes.length);
    const { ref, hash, dedupScope: whose } = image;
    const wrong = { ref: imageRef('other'), dedupScope: whose, bytes: inBlocks(other) };
    const { record } = await ingestImage({ ...disk, ...base, signer }, wrong);
    const { signature: _, publisher: __, ...fields } = record;
    await disk.catalog.putRecord(await signImageRecord({ ...fields, ref, hash }, signer));
  };
  return { images, disk, plantFalseRecord };
}

async function* inBlocks(of = bytes): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < of.length; at += 65_536) yield of.slice(at, at + 65_536);
}

const origin = { kind: 'glance', canRange: () => true, open: () => inBlocks() };
const opening = {
  origin,
  offset: 0,
  length: bytes.length,
  signal,
  awaitsSeeder: true,
  onProblem: () => {},
  follow() {},
};
const collect = async (opened: { readonly bytes: AsyncIterable<Uint8Array> }): Promise<Buffer> =>
  Buffer.concat(await Array.fromAsync(opened.bytes));
const uploader = {
  caller: { headers: {} },
  findAllowed: async () => undefined,
  overdue: Promise.resolve('finished' as const),
};
const upload = (images: ImageService, uploaded: Uint8Array, hash: ImageHash): Promise<void> =>
  images.ingest(image, () => inBlocks(uploaded), { signal, uploader, confirm: async () => hash });

test('reads an unsigned image from Glance and does not cache it', async () => {
  const { images, disk } = service([createSigner().publicKey]);
  const opened = await images.open(image, opening);
  expect((await collect(opened)).equals(bytes)).toBe(true);
  expect(opened.isSigned).toBe(false);
  expect([...disk.cache.inventory()]).toEqual([]);
});

test('reads an image from Glance once the cache is reported as hung, even if no file system call returns', async () => {
  const loss = new AbortController();
  const hung = { isSharedDisk: () => new Promise<boolean>(() => {}), cacheLoss: () => loss.signal };
  const opened = service([], {}, createSigner(), hung).images.open(image, opening);
  loss.abort(new CodedError('CACHE_IO', 'the disk is hung'));
  expect((await collect(await opened)).equals(bytes)).toBe(true);
});

test('stops waiting for the public base image once the upload is blocked', async () => {
  const catalog = createMemoryImageCatalog();
  const findRecords: ImageCatalog['findRecords'] = (ref, options) =>
    ref === rawImageRef(imageRef('base')) ? new Promise(() => {}) : catalog.findRecords(ref, options);
  const { images } = service([], {}, createSigner(), { catalog: { ...catalog, findRecords }, hasSeeder: () => true });
  const blocked = { ...uploader, overdue: Promise.resolve('blocked' as const) };
  const options = { signal, uploader: blocked, confirm: async () => image.hash };
  await images.ingest({ ...image, baseImage: imageRef('base') }, () => inBlocks(), options);
  expect(await catalog.findRecords(image.ref)).toHaveLength(1);
});

test('an upload cannot be evicted before its offer has read the manifest', async () => {
  const stored = createMemoryImageCatalog();
  const catalog: ImageCatalog = { ...stored, findManifest: (id) => setImmediate().then(() => stored.findManifest(id)) };
  const { images, disk } = service([], {}, createSigner(), { catalog });
  const evicted = Promise.withResolvers<number>();
  catalog.onChange((_, [record]) => {
    if (record)
      evicted.resolve(catalog.findManifest(record.manifest).then(async () => (await disk.cache.evict(0)).evictedBytes));
  });
  await upload(images, bytes, image.hash);
  expect(await evicted.promise).toBe(0);
  expect((await disk.cache.evict(0)).evictedBytes).toBe(bytes.length);
});

test('propagates a Glance error that occurs before the first byte', async () => {
  const open = (): never => {
    throw new Error('Glance is down');
  };
  await expect(service().images.open(image, { ...opening, origin: { ...origin, open } })).rejects.toThrow('is down');
});

test.for([
  ['the same', bytes],
  ['other', bytes.toReversed()],
] as const)(
  "stores an upload as an offer with Glance's hash, but does not serve downloads from it: %s bytes",
  async ([, sent]) => {
    const { images, disk } = service([createSigner().publicKey]);
    await upload(images, sent, image.hash);
    expect(await disk.catalog.findRecords(image.ref)).toMatchObject([{ hash: image.hash, imageBytes: bytes.length }]);
    const opened = await images.open(image, opening);
    expect((await collect(opened)).equals(bytes)).toBe(true);
    expect(opened).toMatchObject({ isSigned: false, isFromCluster: false });
  },
);

test("a seeder signs its own upload only if the data matches Glance's hash", async () => {
  const authority = createSigner();
  const { images, disk } = service([authority.publicKey], {}, { ...createSigner(), authority });
  const hash = { algorithm: 'sha512', value: createHash('sha512').update(bytes).digest('hex') } as const;
  await expect(upload(images, bytes.toReversed(), hash)).rejects.toMatchObject({ code: 'IMAGE_HASH_MISMATCH' });
  expect([await disk.catalog.findRecords(image.ref), [...disk.cache.inventory()]]).toEqual([[], []]);
  await upload(images, bytes, hash);
  expect(await disk.catalog.findRecords(image.ref)).toMatchObject([{ hash }]);
});

test('still serves the image from Glance if the read limiter fails', async () => {
  const { images } = service([], { openOriginRead: () => Promise.reject(new Error('the limiter is broken')) });
  expect((await collect(await images.open(image, opening))).equals(bytes)).toBe(true);
  expect((await collect({ bytes: images.limit(inBlocks(), { signal }) })).equals(bytes)).toBe(true);
});

test.for([0, 1])(
  'a forged record from a node never causes Nova to receive incorrect data (%i trusted seeders)',
  async (length) => {
    const { images, plantFalseRecord } = service(Array.from({ length }, () => createSigner().publicKey));
    await plantFalseRecord();
    expect((await collect(await images.open(image, opening))).equals(bytes)).toBe(true);
  },
);
