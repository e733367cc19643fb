// A host in a rehearsal, with a store in memory and a swarm that has every chunk.
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { chunksOf, createManifestBuilder, createPackDescriptor, digestOf, fixed64k, imageRef } from '@quarry/content';
import { publicDomain, signImageRecord, verifyPiece } from '@quarry/content';
import type { PackStore, PeerId, Swarm } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { createCompute } from '@quarry/image';
import { createLifecycle, createSeededRandom, createVirtualClock, silentLogger, systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test, vi } from 'vitest';
import { sumSources } from '../../../src/common/call-types.ts';
import { createRehearsingHost, REHEARSAL_TIMEOUT_MS } from '../../../src/features/plan/rehearsing-host.ts';
import { openBorrowedPacks } from '../../../src/images/borrowed-packs.ts';
import { createSigner } from '../../support/signer.ts';

const [CHUNK, CHUNKS] = [64 * 1024, 12];
const seederKey = createSigner();
const seeder = 'seeder' as PeerId;
const all = Array.from({ length: CHUNKS }, (_, chunk) => chunk);
const bytesOf = (chunk: number): Buffer => Buffer.alloc(CHUNK, `chunk ${chunk}`);
const digests = Buffer.concat(all.map((chunk) => digestOf(bytesOf(chunk))));
const descriptor = createPackDescriptor({ domain: publicDomain, digests, lengths: all.map(() => CHUNK) });
const pack = descriptor.id;

async function imageOf(name: string, chunks: readonly number[]) {
  const builder = createManifestBuilder({ domain: publicDomain, cutter: fixed64k });
  for (const chunk of chunks) builder.addChunk(pack, chunk, CHUNK);
  const manifest = builder.build({});
  const { imageBytes, id } = manifest;
  const fields = { ref: imageRef(name), domain: publicDomain, imageBytes, hash: undefined, manifest: id };
  return { record: await signImageRecord({ ...fields, publishedAtMs: 0 }, seederKey), manifest, from: seeder };
}

async function write(store: PackStore, chunks: Iterable<number>): Promise<void> {
  const { chunksPerPiece } = descriptor;
  for (const chunk of chunks) {
    const [piece, mask] = [Math.floor(chunk / chunksPerPiece), 1 << (chunk % chunksPerPiece)];
    await store.addPack(descriptor);
    await store.writePiece(verifyPiece(descriptor, piece, mask, bytesOf(chunk)));
  }
}

async function startHost(had: readonly number[]) {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-rehearsal-'));
  const [clock, lifecycle, compute] = [createVirtualClock(), createLifecycle(), createCompute({ clock: systemClock })];
  onTestFinished(async () => {
    await Promise.all([lifecycle.close(), compute.close()]);
    await rm(directory, { recursive: true });
  });
  const disk = { store: createMemoryPackStore() as Required<PackStore>, catalog: createMemoryImageCatalog() };
  await write(disk.store, had);
  const base = { ...disk, clock, logger: silentLogger };
  const open = () => openBorrowedPacks(base, join(directory, 'rehearsal.json'), lifecycle);
  const { store, borrowed } = await open();
  const nothing = sumSources([]);
  const swarm: Swarm = {
    findRecords: async () => [],
    findManifest: async () => undefined,
    findDescriptor: async () => descriptor,
    awaitSignature: () => expect.fail('the image is signed'),
    reportNoSource() {},
    async fetch(wants) {
      for (const { chunks } of wants) await write(disk.store, chunksOf(chunks));
      const sums = { wantedBytes: 0, fetchedBytes: 0, wireBytes: 0, badChunks: 0, durationMs: 0 };
      return { ...sums, bytesBySource: nothing, wireBytesBySource: nothing };
    },
  };
  const host = createRehearsingHost({
    ...base,
    borrowed,
    swarm,
    compute,
    random: createSeededRandom(1),
    trust: { publishers: [seederKey.publicKey] },
    history: { fetchEnded() {} },
    trustsPeer: (peer) => peer === seeder,
    acceptsImages: () => true,
    freeBytes: async () => Infinity,
    received: () => nothing,
  });
  const request = (isEnd = false, from = seeder) => host.rehearsalState({ rehearsal: 'a', isEnd }, from);
  const image = await imageOf('rehearsed', all);
  expect(host.onRehearse(image, 'a')).toEqual({ kind: 'accepted' });
  const isComplete = async () => expect((await request()).downloads).toMatchObject([{ kind: 'complete' }]);
  await vi.waitFor(isComplete, { timeout: 60_000, interval: 2 });
  const present = (): number[] | undefined => {
    const chunks = disk.store.present(pack);
    return chunks && [...chunksOf(chunks)];
  };
  expect(present()).toEqual(all);
  return { ...disk, store, host, image, request, present, clock, borrowed, open, directory };
}

type Host = Awaited<ReturnType<typeof startHost>>;
const endings: Readonly<Record<string, (host: Host) => Promise<unknown>>> = {
  'the seeder ends it': ({ request }) => request(true),
  'the seeder is silent': async ({ clock }) => await clock.advance(REHEARSAL_TIMEOUT_MS),
  'the daemon stops': ({ host }) => host.close(),
  'the daemon starts after a crash': ({ open }) => open(),
  'the store needs room': ({ store }) => store.evict((CHUNKS - 1) * CHUNK),
};

test.for(Object.keys(endings))('a host has what it had and what it really downloaded after %s', async (ending) => {
  const random = createSeededRandom(ending.length);
  for (let round = 0; round < 6; round += 1) {
    const some = (isAny: boolean): number[] => all.filter((chunk) => isAny && chunk > 0 && random.next() < 0.4);
    const [had, real] = [some(round % 2 === 1), some(round % 3 === 1)];
    const host = await startHost(had);
    if (real.length > 0) {
      const { record, manifest } = await imageOf('real', real);
      const reference = host.store.reference([pack]);
      await host.catalog.putManifest(manifest);
      await host.catalog.putRecord(record);
      reference.release();
      (await host.borrowed.borrow([], async () => {})).release(); // waits for the journal
    }
    await endings[ending]?.(host);
    const kept = all.filter((chunk) => had.includes(chunk) || real.includes(chunk));
    if (ending.includes('crash') && kept.length === 0) {
      expect(host.present()).toEqual([]); // the reference of the first daemon still prevents the eviction
      await host.host.close();
    }
    await vi.waitFor(async () => expect(await readdir(host.directory)).toEqual([]), { timeout: 60_000, interval: 2 });
    expect(host.present()).toEqual(kept.length > 0 ? kept : undefined);
    expect(await host.catalog.findRecords(host.image.record.ref)).toEqual([]);
    expect(await host.catalog.findManifest(host.image.manifest.id)).toBeUndefined();
  }
});

test('a host keeps the data while its seeder asks, and while a real download uses it', async () => {
  const { request, clock, present, store, host, image } = await startHost([]);
  for (let round = 0; round < 3; round += 1) {
    await clock.advance(REHEARSAL_TIMEOUT_MS - 1);
    await request();
  }
  expect((await request(true, 'stranger' as PeerId)).downloads).toEqual([]);
  expect(host.onRehearse(image, 'b')).toMatchObject({ reason: expect.stringContaining('another rehearsal') });
  const reference = store.reference([pack]);
  await request(true);
  expect(host.onRehearse(image, 'a').kind).toBe('refused'); // a request that comes late
  expect(present()).toEqual(all);
  reference.release();
  await request(true);
  expect(present()).toBeUndefined();
  await host.rehearsalState({ rehearsal: 'c', isEnd: true }, seeder);
  expect(host.onRehearse(image, 'c').kind).toBe('refused');
});

test('a lazy file, which only pins its packs, keeps the chunks that it got during a rehearsal', async () => {
  const { request, present, store, catalog } = await startHost([1]);
  const { record, manifest } = await imageOf('lazy', [1, 2, 5]);
  await store.pin([pack], 'lazy');
  await catalog.putManifest(manifest);
  await catalog.putRecord(record);
  await request(true);
  expect(present()).toEqual([1, 2, 5]);
});

test('no image is evicted for data of a rehearsal that is still being sent to another host', async () => {
  const { store, borrowed, present } = await startHost([]);
  const old = createPackDescriptor({ domain: publicDomain, digests: digestOf(bytesOf(99)), lengths: [CHUNK] });
  await store.addPack(old);
  await store.writePiece(verifyPiece(old, 0, 1, bytesOf(99)));
  const sending = borrowed.swarmStore.reference([pack]);
  expect(await store.evict(CHUNK)).toMatchObject({ evictedPacks: 0 });
  sending.release();
  await borrowed.restore();
  expect(present()).toBeUndefined();
});
