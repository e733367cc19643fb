// Whatever hosts offer, the signed manifest matches the image's content, no other data stays cached, and the work is
// bounded.
import { countChunks, publicScope, type PackDescriptor } from '@quarry/content';
import { imageDefaults } from '@quarry/image';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { Offer } from '../../src/signing/signing-port.ts';
import { MAX_BUDGET_MS } from '../../src/signing/wait-budget.ts';
import { openDiskSeeder, type DiskSeeder, type Host } from '../test-seeder.ts';
import { BLUE, CHUNK_BYTES, diskChunks, forgeOffer, FULL, putImage, RED, strayPacks } from './offering.ts';
import { validOffer, writePack, type HashedImage } from './offering.ts';

interface Fixture {
  readonly seeder: DiskSeeder;
  readonly host: Host;
  readonly image: HashedImage;
  readonly chunks: readonly Buffer[];
  /** Index of the forged chunk, which is never the last one. */
  readonly at: number;
}

const [FOREIGN = Buffer.of()] = diskChunks(1, 999);

async function offerOf({ host, image }: Fixture, chunks: readonly Buffer[], whose = image.dedupScope): Promise<Offer> {
  return await forgeOffer(host, image, await writePack(host, whose, chunks));
}

function slowly(traits: Pick<Host, 'stallsAt' | 'bytesPerSecond'>) {
  return ({ host, image, chunks }: Fixture) => validOffer(Object.assign(host, traits), image, Buffer.concat(chunks));
}

/** Offers that a seeder must never sign. */
const forgedOffers = {
  'an incorrect chunk': (fixture) => offerOf(fixture, fixture.chunks.with(fixture.at, FOREIGN)),
  'zeros in place of data': async ({ host, image, chunks, at }) =>
    forgeOffer(host, image, (await writePack(host, RED, chunks.toSpliced(at, 1))).toSpliced(at, 0, 'zeros')),
  'chunks in the wrong order': (fixture) =>
    offerOf(fixture, [...fixture.chunks.toSpliced(fixture.at, 1), ...fixture.chunks.slice(fixture.at, fixture.at + 1)]),
  'a truncated image': (fixture) => offerOf(fixture, fixture.chunks.slice(0, fixture.at + 1)),
  'the dedup scope of another project': (fixture) =>
    offerOf({ ...fixture, image: { ...fixture.image, dedupScope: BLUE } }, fixture.chunks),
  'the public dedup scope': (fixture) =>
    offerOf({ ...fixture, image: { ...fixture.image, dedupScope: publicScope } }, fixture.chunks),
  'a pack of another project': (fixture) => offerOf(fixture, fixture.chunks, BLUE),
  'an incorrect chunk in an unknown public pack': (fixture) =>
    offerOf(fixture, fixture.chunks.with(fixture.at, FOREIGN), publicScope),
  async 'a pack of another private image'({ seeder, host, image, chunks }) {
    const twin = await putImage(seeder, `twin-of-${host.peer}`, Buffer.concat(chunks));
    const { packs } = (await seeder.signing.signImage(seeder.origin, twin, {})).manifest;
    const [pack] = (await Promise.all(packs.map((id) => seeder.cache.findPack(id)))) as [PackDescriptor];
    await host.cache.addPack(pack);
    const places = chunks.map((_, chunk) => ({ pack, chunk }));
    return await forgeOffer(host, image, places);
  },
  async 'a private pack without its secret'({ host, image, chunks }) {
    const places = (await writePack(host, RED, chunks)).map((place) =>
      place === 'zeros' ? place : { ...place, pack: { ...place.pack, secret: undefined } },
    );
    return await forgeOffer(host, image, places);
  },
  'a pack containing extra chunks': async ({ host, image, chunks, at }) =>
    forgeOffer(host, image, (await writePack(host, RED, chunks.toSpliced(at, 0, FOREIGN))).toSpliced(at, 1)),
  'too many packs': async ({ host, image, chunks }) =>
    forgeOffer(host, image, (await Promise.all(chunks.map((chunk) => writePack(host, RED, [chunk])))).flat()),
  'a manifest that never arrives': slowly({ stallsAt: 'manifest' }),
  'a descriptor that never arrives': slowly({ stallsAt: 'descriptor' }),
} satisfies Record<string, (fixture: Fixture) => Promise<Offer>>;

/** Valid manifests whose chunks do not arrive in time. */
const delays = {
  'chunks that never arrive': slowly({ stallsAt: 'chunks' }),
  'chunks that arrive too slowly': slowly({ bytesPerSecond: 4096 }),
};

const offerKinds = { ...forgedOffers, ...delays };
type Kind = keyof typeof offerKinds;
const kinds = Object.keys(offerKinds) as Kind[];

/** Signs an image with these offers, and checks all the guarantees listed at the top of this file. */
async function signWith(offered: readonly Kind[], chunkCount: number, at: number): Promise<void> {
  const seeder = await openDiskSeeder({});
  try {
    const chunks = diskChunks(chunkCount, 1);
    const bytes = Buffer.concat(chunks);
    const image = await putImage(seeder, 'snapshot', bytes);
    const offers: Offer[] = [];
    for (const kind of offered)
      offers.push(await offerKinds[kind]({ seeder, host: seeder.addHost(), image, chunks, at: at % (chunkCount - 1) }));
    seeder.originUse.readBytes = 0;

    const { manifest, method } = await seeder.signing.signImage(seeder.origin, image, { offers });

    expect((await seeder.read(image.ref)).equals(bytes)).toBe(true);
    expect(await seeder.catalog.findRecords(image.ref)).toMatchObject([
      { manifest: manifest.id, dedupScope: RED, hash: image.hash, publisher: seeder.signer.publicKey },
    ]);
    const submittedForgeries = offers.filter((_, i) => (offered[i] ?? '') in forgedOffers);
    expect(submittedForgeries.map(({ record }) => record.manifest)).not.toContain(manifest.id);
    expect(method).toBe('chunked');
    expect(seeder.logged('offer rejected')).toHaveLength(offers.length);
    expect(await strayPacks(seeder)).toEqual([]);
    expect([...manifest.secrets.keys()]).toEqual(manifest.packs);
    expect(seeder.originUse.readBytes).toBe(bytes.length);
    expect(seeder.traffic.receivedBytes).toBeLessThanOrEqual(offers.length * bytes.length);
    expect(seeder.clock.now()).toBeLessThanOrEqual(MAX_BUDGET_MS + 2000);
  } finally {
    await seeder.close();
  }
}

describe('signing with forged offers', () => {
  test.for(kinds)('signs the correct image after an offer with %s', (kind) => signWith([kind], 5, 2));

  test('signs the correct image after any three forged or stalled offers', async () => {
    const anyKinds = fc.array(fc.constantFrom(...kinds), { minLength: 3, maxLength: 3 });
    await fc.assert(
      fc.property(anyKinds, fc.integer({ min: 3, max: 20 }), fc.nat(), (offered, chunkCount, at) =>
        signWith(offered, chunkCount, at),
      ),
      { numRuns: 20 },
    );
  });

  test('signs a valid offer that follows a forged one', async () => {
    const seeder = await openDiskSeeder({});
    onTestFinished(seeder.close);
    const chunks = diskChunks(5, 1);
    const image = await putImage(seeder, 'snapshot', Buffer.concat(chunks));
    const forged = await forgedOffers['an incorrect chunk']({ seeder, host: seeder.addHost(), image, chunks, at: 1 });
    const valid = await validOffer(seeder.addHost(), image, Buffer.concat(chunks));
    const signed = await seeder.signing.signImage(seeder.origin, image, { offers: [forged, valid] });
    expect(signed).toMatchObject({ method: 'offered', manifest: { id: valid.record.manifest } });
    expect(await strayPacks(seeder)).toEqual([]);
  });
});

test.for(kinds)(
  'rejects an offer with %s when the cache is full, and can still sign a valid one afterward',
  async (kind) => {
    const seeder = await openDiskSeeder({});
    onTestFinished(seeder.close);
    const chunks = diskChunks(5, 1);
    const image = await putImage(seeder, 'snapshot', Buffer.concat(chunks));
    const sign = (offer: Offer) => seeder.signing.signImage(seeder.origin, image, { offers: [offer], ...FULL });
    const forged = await offerKinds[kind]({ seeder, host: seeder.addHost(), image, chunks, at: 2 });
    seeder.originUse.readBytes = 0;
    await expect(sign(forged)).rejects.toMatchObject({ code: 'SEEDER_NO_SPACE' });
    expect(await seeder.catalog.findRecords(image.ref)).toEqual([]);
    expect(await strayPacks(seeder)).toEqual([]);
    const valid = await validOffer(seeder.addHost(), image, Buffer.concat(chunks));
    expect(await sign(valid)).toMatchObject({ manifest: { id: valid.record.manifest } });
    expect(seeder.originUse.readBytes).toBe(0);
  },
);

test.for([
  { what: 'an all-zero chunk', chunk: Buffer.alloc(CHUNK_BYTES), at: 2, reason: 'all-zero chunk' },
  { what: 'the wrong chunker', chunk: Buffer.alloc(CHUNK_BYTES, 'no disk'), at: 0, reason: 'unexpected chunker' },
])('rejects an offer whose data is correct but that uses $what', async ({ chunk, at, reason }) => {
  const seeder = await openDiskSeeder({});
  onTestFinished(seeder.close);
  // The larger image is hashed on a separate thread.
  for (const whose of [RED, publicScope])
    for (const length of [5, imageDefaults.threadsFromBytes / CHUNK_BYTES + 1]) {
      const chunks = diskChunks(length, whose.length + length).with(at, chunk);
      const image = await putImage(seeder, `${whose.length}-${length}`, Buffer.concat(chunks), whose);
      const offers = [await offerOf({ seeder, host: seeder.addHost(), image, chunks, at }, chunks)];
      expect(await seeder.signing.signImage(seeder.origin, image, { offers })).toMatchObject({ method: 'chunked' });
      expect(JSON.stringify(seeder.logged('offer rejected').at(-1))).toContain(reason);
    }
  expect(seeder.logged('found corrupt chunks in the cache')).toEqual([]);
  expect(await strayPacks(seeder)).toEqual([]);
});

// A host that knows only the digests must not obtain the chunks, or learn whether the seeder has them.
test.for([BLUE, RED])('never fills an offer with chunks from another private image of %s', async (owner) => {
  const seeder = await openDiskSeeder({});
  onTestFinished(seeder.close);
  const chunks = diskChunks(5, 1);
  const bytes = Buffer.concat(chunks);
  await seeder.signing.signImage(seeder.origin, await putImage(seeder, 'secret', bytes, owner), {});
  const image = await putImage(seeder, 'guess', bytes);
  const host = seeder.addHost();
  const offer = await forgeOffer(host, image, await writePack(host, RED, chunks, { hasData: false }));
  const signed = await seeder.signing.signImage(seeder.origin, image, { offers: [offer] });
  expect(seeder.traffic.wants.map((want) => countChunks(want.chunks))).toEqual([chunks.length]);
  expect(signed).toMatchObject({ method: 'chunked', newBytes: chunks.length * CHUNK_BYTES });
});

test('keeps packs whose catalog record was lost when it cleans up after a forged offer', async () => {
  const seeder = await openDiskSeeder({});
  onTestFinished(seeder.close);
  const earlier = await putImage(seeder, 'earlier', Buffer.concat(diskChunks(2, 1)));
  const { packs } = (await seeder.signing.signImage(seeder.origin, earlier, {})).manifest;
  await seeder.catalog.removeRecords(earlier.ref);
  const image = await putImage(seeder, 'snapshot', Buffer.concat(diskChunks(2, 2)));
  const offers = [await validOffer(seeder.addHost(), image, FOREIGN)];
  await seeder.signing.signImage(seeder.origin, image, { offers });
  expect(seeder.logged('offer rejected')).toHaveLength(1);
  expect(await strayPacks(seeder)).toEqual(packs);
});
