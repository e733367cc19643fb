// Tests offers that borrow packs from a private base image.
import { deriveImageSecret, ownPacksOf, publicScope, rawImageRef } from '@quarry/content';
import type { PackDescriptor, PackId } from '@quarry/content';
import { ingestImage, removeImage, type IngestBase } from '@quarry/image';
import { expect, onTestFinished, test } from 'vitest';
import { diskImage, noise } from '../../../image/test/support/any-image.ts';
import { ingestPrivate } from '../../../image/test/support/private-images.ts';
import { streamOf } from '../../../image/test/support/streams.ts';
import { openDiskSeeder } from '../test-seeder.ts';
import { BLUE, CHUNK_BYTES, forgeOffer, putImage, RED, strayPacks } from './offering.ts';

const golden = diskImage(6, 1);
const changes = noise(2 * CHUNK_BYTES, 2);
const snapshot = Buffer.concat([golden.subarray(0, 4 * CHUNK_BYTES), changes]);

/** Starts a seeder that has signed `golden` in the blue project, and a host that has uploaded it. */
async function start() {
  const seeder = await openDiskSeeder({});
  onTestFinished(seeder.close);
  const host = { ...seeder.addHost(), compute: seeder.compute };
  const upload = async (name: string, bytes: Buffer, options: Parameters<typeof ingestPrivate>[3] = {}) => {
    const { scope = RED } = options;
    const image = await putImage(seeder, name, bytes, scope);
    const offered = await ingestPrivate(host, name, bytes, { ...options, scope });
    const sign = async () => {
      seeder.originUse.readBytes = 0;
      const offers = [{ peer: host.peer, record: offered.record }];
      const { manifest } = await seeder.signing.signImage(seeder.origin, image, { offers });
      return { manifest, originBytes: seeder.originUse.readBytes };
    };
    // A host takes the base image's secret from the record that a seeder has signed.
    const key = { ...offered.key, secret: await deriveImageSecret(seeder.signer, offered.key) };
    return { ...offered, key, sign };
  };
  const base = await upload('golden', golden, { scope: BLUE });
  await base.sign();
  return { seeder, host, upload, base };
}

type Site = Awaited<ReturnType<typeof start>>;

test("signs an offer that borrows from another project's image, and fetches only its changed blocks", async () => {
  const { seeder, upload, base } = await start();
  const offered = await upload('snapshot', snapshot, { base });
  seeder.traffic.receivedBytes = 0;

  const { manifest, originBytes } = await offered.sign();

  expect(manifest.id).toBe(offered.manifest.id);
  expect(manifest.privateBase?.packs).toEqual(new Set(base.manifest.packs));
  expect([originBytes, seeder.traffic.receivedBytes]).toEqual([0, changes.length]);
  expect((await seeder.read(offered.key.ref)).equals(snapshot)).toBe(true);
});

/** Signs a snapshot whose file borrows from the golden image, and a raw image of it that borrows nothing. */
async function signWithUnrelatedRawImage({ seeder, host, upload, base }: Site): Promise<IngestBase> {
  const { key, sign } = await upload('parent', golden.subarray(0, 2 * CHUNK_BYTES), { scope: BLUE, base });
  expect((await sign()).manifest.privateBase).toBeDefined();
  const source = { ref: rawImageRef(key.ref), dedupScope: BLUE, rawImageOf: key };
  const { manifest } = await ingestImage(seeder, { ...source, bytes: streamOf(new Uint8Array(golden)) });
  for (const pack of manifest.packs) await host.cache.addPack((await seeder.cache.findPack(pack)) as PackDescriptor);
  return { key, manifest };
}

const unusableBases: Record<string, (site: Site) => Promise<IngestBase>> = {
  async 'has been deleted'({ seeder, base }) {
    await removeImage(seeder, base.key.ref);
    return base;
  },
  'was never signed by a seeder': ({ upload }) => upload('unsigned', golden, { scope: BLUE }),
  async 'is not the image that owns the packs'({ upload, base }) {
    const other = await upload('other', diskImage(2, 5), { scope: BLUE });
    await other.sign();
    return { key: other.key, manifest: base.manifest };
  },
  'is specified with the wrong hash': async ({ base }) => ({
    key: { ...base.key, hash: { algorithm: 'sha256', value: '0'.repeat(64) } },
    manifest: base.manifest,
  }),
  'is specified with the wrong secret': async ({ base }) => ({
    key: { ...base.key, secret: new Uint8Array(32) },
    manifest: base.manifest,
  }),
  async 'has itself borrowed the packs'({ upload, base }) {
    const parent = await upload('parent', golden, { scope: BLUE, base });
    expect(ownPacksOf((await parent.sign()).manifest)).toEqual([]);
    return { key: parent.key, manifest: base.manifest };
  },
  'borrows in its file, but not in its raw image': signWithUnrelatedRawImage,
  async 'borrows in its raw image, but not in its file'({ seeder, host, upload, base }) {
    // A seeder that signs a snapshot again from the Glance store adopts the earlier raw image.
    const { key, sign } = await upload('parent', noise(CHUNK_BYTES, 3), { scope: BLUE });
    await sign();
    const source = { ref: rawImageRef(key.ref), dedupScope: BLUE, rawImageOf: key };
    const { manifest } = await ingestImage(seeder, { ...source, bytes: streamOf(new Uint8Array(snapshot)) }, { base });
    expect(manifest.privateBase).toBeDefined();
    for (const pack of manifest.packs) await host.cache.addPack((await seeder.cache.findPack(pack)) as PackDescriptor);
    return { key, manifest };
  },
  async 'might borrow, because only its raw image can be found'(site) {
    const parent = await signWithUnrelatedRawImage(site);
    for (const { catalog } of [site.seeder, site.host]) await catalog.removeRecords(parent.key.ref);
    return parent;
  },
};

test.for(Object.entries(unusableBases))(
  'rechunks an offer without reading the origin if its base image %s',
  async ([, prepare]) => {
    const site = await start();
    const base = await prepare(site);
    const offered = await site.upload('snapshot', snapshot, { base });
    expect(offered.manifest.privateBase?.packs).toEqual(new Set(ownPacksOf(base.manifest)));

    const { manifest, originBytes } = await offered.sign();

    expect([originBytes, manifest.privateBase]).toEqual([0, undefined]);
    expect(manifest.packs.filter((pack) => base.manifest.packs.includes(pack))).toEqual([]);
    expect((await site.seeder.read(offered.key.ref)).equals(snapshot)).toBe(true);
    expect(await strayPacks(site.seeder)).toEqual([]);
  },
);

test("uses neither the base image's packs nor its key when it signs the snapshot again as a public image", async () => {
  const { seeder, host, upload, base } = await start();
  const offered = await upload('snapshot', snapshot, { base });
  await offered.sign();

  const image = await putImage(seeder, 'snapshot', snapshot, publicScope);
  const offers = [{ peer: host.peer, record: offered.record }];
  const { manifest } = await seeder.signing.signImage(seeder.origin, image, { offers });

  expect([manifest.dedupScope, manifest.privateBase, manifest.secrets.size]).toEqual([publicScope, undefined, 0]);
  expect(manifest.packs.filter((pack) => base.manifest.packs.includes(pack))).toEqual([]);
});

test("rejects an offer that uses a base image's pack without marking it as borrowed", async () => {
  const { seeder, host, base } = await start();
  const image = await putImage(seeder, 'snapshot', golden, BLUE);
  const pack = (await host.cache.findPack(base.manifest.packs[0] as PackId)) as PackDescriptor;
  const places = Array.from({ length: pack.chunkCount }, (_, chunk) => ({ pack, chunk }));

  await seeder.signing.signImage(seeder.origin, image, { offers: [await forgeOffer(host, image, places)] });

  expect(seeder.logged('offer rejected')).toMatchObject([{ code: 'SEEDER_BAD_OFFER' }]);
});
