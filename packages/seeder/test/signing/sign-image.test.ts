// An existing manifest is signed unchanged, whether it is a host's valid offer or was signed by another seeder.
import { open, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import { publicScope, signImageRecord } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test } from 'vitest';
import { anyImage } from '../../../image/test/support/any-image.ts';
import { streamOf } from '../../../image/test/support/streams.ts';
import { SeederError } from '../../src/index.ts';
import { openDiskSeeder, type DiskSeeder, type Host } from '../test-seeder.ts';
import { CHUNK_BYTES, describeFile, diskChunks, FULL, putImage, RED, strayPacks, validOffer } from './offering.ts';
import type { HashedImage } from './offering.ts';

const MIB = 2 ** 20;
const disk = Buffer.concat(diskChunks(6, 1));

/** Signs `bytes` on a host with the hash of `image`, without verifying that the two match. */
async function signOn(host: Host, { ref, hash, dedupScope }: HashedImage, bytes: Uint8Array) {
  const { record, manifest } = await ingestImage(host, { ref, dedupScope, bytes: streamOf(new Uint8Array(bytes)) });
  await host.catalog.putRecord(await signImageRecord({ ...record, hash, publishedAtMs: 2 ** 42 }, host.signer));
  return manifest;
}

function addSeeder(seeder: DiskSeeder): Host {
  const other = seeder.addHost();
  seeder.trust.keys.push(other.signer.publicKey);
  return other;
}

describe('signImage', () => {
  const start = async (): Promise<DiskSeeder> => {
    const seeder = await openDiskSeeder({});
    onTestFinished(seeder.close);
    return seeder;
  };

  test('signs a valid offer unchanged, without reading the origin', async () => {
    const images = anyImage.filter(({ length }) => length > 0);
    const property = fc.property(images, fc.constantFrom(RED, publicScope), async (bytes, whose) => {
      const seeder = await start();
      const image = await putImage(seeder, 'snapshot', bytes, whose);
      const offer = await validOffer(seeder.addHost(), image, bytes);
      const signed = await seeder.signing.signImage(seeder.origin, image, { offers: [offer] });
      expect(signed).toMatchObject({ method: 'offered', manifest: { id: offer.record.manifest } });
      expect((await seeder.read(image.ref)).equals(bytes)).toBe(true);
      expect(seeder.originUse.readBytes).toBe(0);
      expect(seeder.traffic.receivedBytes).toBe(signed.newBytes);
    });
    await fc.assert(property, { numRuns: 15 });
  });

  test.for([
    { hasSpace: true, isBaseOnHost: true },
    { hasSpace: true, isBaseOnHost: false },
    { hasSpace: false, isBaseOnHost: true },
  ])('signs offered snapshots without rereading their base image: %o', async ({ hasSpace, isBaseOnHost }) => {
    const seeder = await start();
    const host = seeder.addHost();
    const base = await putImage(seeder, 'base', disk, publicScope);
    const { packs } = (await seeder.signing.signImage(seeder.origin, base, {})).manifest;
    for (const seed of [2, 3]) {
      await validOffer(host, base, disk);
      const bytes = Buffer.concat([disk, ...diskChunks(2, seed)]);
      const image = await putImage(seeder, `snapshot-${seed}`, bytes);
      const offers = [await validOffer(host, image, bytes)];
      if (!isBaseOnHost) await host.cache.discard(packs);
      const signed = await seeder.signing.signImage(seeder.origin, image, { offers, ...(!hasSpace && FULL) });
      expect(signed).toMatchObject({ method: 'offered', newBytes: 2 * CHUNK_BYTES });
      if (hasSpace) expect((await seeder.read(image.ref)).equals(bytes)).toBe(true);
    }
    expect(seeder.originUse.readBytes).toBe(disk.length);
    expect(seeder.traffic.receivedBytes).toBe(4 * CHUNK_BYTES);
  });

  test('signs any valid offer with a full cache, retaining only its descriptors', async () => {
    const property = fc.property(
      anyImage.filter(({ length }) => length > 0),
      async (bytes) => {
        const seeder = await start();
        const image = await putImage(seeder, 'snapshot', bytes);
        const offer = await validOffer(seeder.addHost(), image, bytes);
        const { manifest } = await seeder.signing.signImage(seeder.origin, image, { offers: [offer], ...FULL });
        expect(manifest.id).toBe(offer.record.manifest);
        expect(seeder.cache.usage()).toMatchObject({ presentBytes: 0, packs: manifest.packs.length });
        expect(seeder.originUse.readBytes).toBe(0);
      },
    );
    await fc.assert(property, { numRuns: 10 });
  });

  test('serves a private image to a waiting host without reading its file twice', async () => {
    const seeder = await start();
    const image = await putImage(seeder, 'snapshot', disk);
    await seeder.signing.signImage(seeder.origin, image, { demand: () => 'awaited', isAwaited: () => true });
    await truncate(join(seeder.directory, 'snapshot'));
    expect((await seeder.read(image.ref)).equals(disk)).toBe(true);
    expect(seeder.originUse.readBytes).toBe(disk.length);
  });

  test("adopts a private image's descriptors without fetching any chunks", async () => {
    const seeder = await start();
    const image = await putImage(seeder, 'image', disk);
    await signOn(addSeeder(seeder), image, disk);
    const signed = await seeder.signing.signImage(seeder.origin, image, { demand: () => 'awaited' });
    expect(signed.method).toBe('adopted');
    expect(seeder.cache.usage()).toMatchObject({ presentBytes: 0, packs: 1 });
    expect(seeder.traffic.receivedBytes + seeder.originUse.readBytes).toBe(0);
  });

  test('signs an offer for a sparse file with large holes', async () => {
    const seeder = await start();
    const bytes = Buffer.alloc(140 * MIB);
    await using file = await open(join(seeder.directory, 'sparse'), 'w');
    await file.truncate(bytes.length);
    for (const [seed, position] of [0, 70 * MIB].entries()) {
      const data = Buffer.concat(diskChunks(2, seed));
      data.copy(bytes, position);
      await file.write(data, { position });
    }
    const image = await describeFile(seeder, 'sparse', bytes, RED);
    const offers = [await validOffer(seeder.addHost(), image, bytes)];
    expect(await seeder.signing.signImage(seeder.origin, image, { offers })).toMatchObject({ method: 'offered' });
    expect((await seeder.read(image.ref)).equals(bytes)).toBe(true);
    expect(seeder.originUse.readBytes).toBeLessThan(bytes.length / 2);
  });

  test.for([
    ['has all chunks', {}],
    ['sends no chunks', { stallsAt: 'chunks' }],
  ] as const)('adopts the manifest of a seeder that %s, without hashing or chunking the image', async ([, traits]) => {
    const seeder = await start();
    // The hash does not match the data, so the seeder would fail if it computed the hash.
    const image = {
      ...(await putImage(seeder, 'image', disk)),
      hash: { algorithm: 'sha256', value: 'ab'.repeat(32) },
    } as const;
    const manifest = await signOn(Object.assign(addSeeder(seeder), traits), image, disk);
    const signed = await seeder.signing.signImage(seeder.origin, image, {});
    expect(signed).toMatchObject({ method: 'adopted', manifest: { id: manifest.id } });
    expect(await seeder.catalog.findRecords(image.ref)).toMatchObject([{ publisher: seeder.signer.publicKey }]);
    expect((await seeder.read(image.ref)).equals(disk)).toBe(true);
    expect(seeder.logged('image ingested')).toEqual([]);
    expect(await strayPacks(seeder)).toEqual([]);
    expect(seeder.originUse.readBytes).toBe('stallsAt' in traits ? disk.length : 0);
  });

  test('does not adopt a manifest that was signed only by a node', async () => {
    const seeder = await start();
    const image = await putImage(seeder, 'image', disk);
    await signOn(seeder.addHost(), image, Buffer.concat(diskChunks(6, 2)));
    expect(await seeder.signing.signImage(seeder.origin, image, {})).toMatchObject({ method: 'chunked' });
    expect((await seeder.read(image.ref)).equals(disk)).toBe(true);
  });

  test('chunks a file without a hash if another seeder has signed different content under the same name', async () => {
    const seeder = await start();
    const image = { ...(await putImage(seeder, 'image', disk)), hash: undefined };
    const bytes = streamOf(new Uint8Array(Buffer.concat(diskChunks(6, 2))));
    await ingestImage(addSeeder(seeder), { ref: image.ref, dedupScope: image.dedupScope, bytes });
    expect(await seeder.signing.signImage(seeder.origin, image, {})).toMatchObject({ method: 'chunked' });
    expect((await seeder.read(image.ref)).equals(disk)).toBe(true);
  });

  test('does not sign an offer for an image that was withdrawn during verification', async () => {
    const seeder = await start();
    const image = await putImage(seeder, 'image', disk);
    const offers = [await validOffer(seeder.addHost(), image, disk)];
    const confirm = () => Promise.reject(new SeederError('SEEDER_WITHDRAWN', 'it was deleted'));
    await expect(seeder.signing.signImage(seeder.origin, image, { offers, confirm })).rejects.toThrow('deleted');
    expect(await seeder.catalog.findRecords(image.ref)).toEqual([]);
    expect([...seeder.cache.inventory()]).toEqual([]);
  });
});
