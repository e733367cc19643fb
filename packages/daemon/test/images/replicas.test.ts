// What a node keeps for others: within its bounds, with the seeder's signature, and never more than it was asked for.
import {
  createManifestBuilder,
  createPackDescriptor,
  digestOf,
  domain,
  fixed64k,
  fullPieceMask,
  imageRef,
  publicDomain,
  signImageRecord,
  verifyPiece,
} from '@quarry/content';
import type { FetchReport, ImageRecord, Manifest, PackDescriptor, PeerId, Swarm } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createReplicas } from '../../src/images/replicas.ts';
import { createSigner } from '../support/signer.ts';

const CHUNK = 64 * 1024;
const seederKey = createSigner();
const maker = 'maker' as PeerId;
const stranger = 'stranger' as PeerId;

interface Sample {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  readonly descriptor: PackDescriptor;
}

const chunkOf = (name: string, i: number): Buffer => Buffer.alloc(CHUNK, `${name} ${i}`);

async function sample(name: string, chunks: number): Promise<Sample> {
  const digests = Buffer.concat(Array.from({ length: chunks }, (_, i) => digestOf(chunkOf(name, i))));
  const lengths = Array.from({ length: chunks }, () => CHUNK);
  const descriptor = createPackDescriptor({ domain: publicDomain, digests, lengths });
  const builder = createManifestBuilder({ domain: publicDomain, cutter: fixed64k });
  for (let chunk = 0; chunk < chunks; chunk += 1) builder.addChunk(descriptor.id, chunk, CHUNK);
  const hash = { algorithm: 'sha256' as const, value: Buffer.from(digestOf(Buffer.from(name))).toString('hex') };
  const manifest = builder.build({ hash });
  const { imageBytes, id } = manifest;
  const fields = { ref: imageRef(name), domain: publicDomain, imageBytes, hash, manifest: id, publishedAtMs: 0 };
  return { record: await signImageRecord(fields, seederKey), manifest, descriptor };
}

/** As the record of a private image says. */
const asPrivate = ({ record, ...image }: Sample): Sample => ({
  ...image,
  record: { ...record, domain: domain('project:red') },
});

/** A node that trusts `maker`. Its swarm knows these descriptors, and its fetches end as the test says. */
function node(
  known: readonly PackDescriptor[],
  maxBytes: number,
  fetch: Swarm['fetch'] = () => new Promise(() => {}),
  { isSeeder = false, freeBytes = Infinity } = {},
) {
  const store = createMemoryPackStore();
  const catalog = createMemoryImageCatalog();
  const signer = createSigner();
  const swarm: Swarm = {
    findRecords: async () => [],
    findManifest: async () => undefined,
    findDescriptor: async (id) => known.find((descriptor) => descriptor.id === id),
    fetch,
    awaitSignature: () => expect.fail('the image is signed'),
    reportNoSource() {},
  };
  const deps = {
    store,
    catalog,
    signer,
    swarm,
    trust: { publishers: [seederKey.publicKey] },
  };
  const peerReplicas = createReplicas(
    {
      ...deps,
      isSeeder,
      trustsPeer: (peer) => peer !== 'stranger',
      freeBytes: async () => freeBytes,
      clock: createVirtualClock(),
      random: createSeededRandom(1),
      logger: silentLogger,
      stayWithinBudget: async () => {},
    },
    { maxBytes },
  );
  return { peerReplicas, catalog, store };
}

/** Keeps the image named `name`, and resolves when it is complete. */
async function keep(name: string, isSeeder: boolean) {
  const image = await sample(name, 3);
  const { descriptor } = image;
  const made = node(
    [descriptor],
    4 * CHUNK,
    async (): Promise<FetchReport> => {
      const bytes = Buffer.concat([0, 1, 2].map((i) => chunkOf(name, i)));
      await made.store.writePiece(verifyPiece(descriptor, 0, fullPieceMask(descriptor, 0), bytes));
      const bytesBySource = { local: 0, peer: bytes.length, seeder: 0, origin: 0 };
      const sums = { wantedBytes: bytes.length, fetchedBytes: bytes.length, wireBytes: bytes.length };
      return {
        ...sums,
        bytesBySource,
        wireBytesBySource: bytesBySource,
        badChunks: 0,
        durationMs: 1,
      };
    },
    { isSeeder },
  );
  expect(await made.peerReplicas.replicate({ ...image, from: maker })).toEqual({ kind: 'accepted' });
  await expect.poll(() => made.peerReplicas.state(image.manifest.id)?.kind).toBe('complete');
  return { ...made, image };
}

test.for([false, true])('a host keeps the signed record, and signs nothing itself (seeder: %s)', async (isSeeder) => {
  const { catalog, image } = await keep('one', isSeeder);
  expect(await catalog.findRecords(image.record.ref)).toEqual([image.record]);
});

test('a node keeps images only for peers that it trusts', async () => {
  const image = await sample('one', 3);
  const { peerReplicas } = node([image.descriptor], 100 * CHUNK);
  expect(await peerReplicas.replicate({ ...image, from: stranger })).toMatchObject({
    kind: 'refused',
    reason: expect.stringContaining('trust.publishers') as string,
  });
});

test('a seeder keeps a part for each node, and evicts nothing for it', async () => {
  const [one, two] = [asPrivate(await sample('one', 3)), asPrivate(await sample('two', 3))];
  const full = node([one.descriptor], 100 * CHUNK, undefined, { isSeeder: true, freeBytes: 2 * CHUNK });
  expect(await full.peerReplicas.replicate({ ...one, from: stranger })).toMatchObject({ kind: 'refused' });
  const { peerReplicas } = node([one.descriptor, two.descriptor], 16 * CHUNK, undefined, { isSeeder: true });
  expect(await peerReplicas.replicate({ ...one, from: stranger })).toEqual({ kind: 'accepted' });
  expect(await peerReplicas.replicate({ ...two, from: stranger })).toMatchObject({ kind: 'refused' });
  expect(await peerReplicas.replicate({ ...two, from: maker })).toEqual({ kind: 'accepted' });
});

test('a seeder takes public images only from peers that it trusts', async () => {
  const image = await sample('one', 3);
  const { peerReplicas } = node([image.descriptor], 100 * CHUNK, undefined, { isSeeder: true });
  expect(await peerReplicas.replicate({ ...image, from: stranger })).toMatchObject({
    kind: 'refused',
    reason: expect.stringContaining('public images') as string,
  });
  expect(await peerReplicas.replicate({ ...image, from: maker })).toEqual({ kind: 'accepted' });
});

test('requests that come together do not all get the same room', async () => {
  const images = await Promise.all(['1', '2', '3', '4'].map(async (name) => asPrivate(await sample(name, 3))));
  const known = images.map(({ descriptor }) => descriptor);
  const { peerReplicas } = node(known, 1000 * CHUNK, undefined, { isSeeder: true, freeBytes: 7 * CHUNK });
  const answers = await Promise.all(images.map((image) => peerReplicas.replicate({ ...image, from: stranger })));
  expect(answers.filter(({ kind }) => kind === 'accepted')).toHaveLength(2);
});

test('what does not fit its bound is refused, and fits again when what was there is forgotten', async () => {
  const [one, two] = [await sample('one', 3), await sample('two', 2)];
  const { peerReplicas } = node([one.descriptor, two.descriptor], 4 * CHUNK);
  expect(await peerReplicas.replicate({ ...one, from: maker })).toEqual({ kind: 'accepted' });
  expect(peerReplicas.state(one.manifest.id)).toEqual({ kind: 'fetching', wantedBytes: 3 * CHUNK, presentBytes: 0 });
  expect(await peerReplicas.replicate({ ...two, from: maker })).toMatchObject({ kind: 'refused' });
  peerReplicas.forget(one.manifest.id);
  expect(await peerReplicas.replicate({ ...two, from: maker })).toEqual({ kind: 'accepted' });
});

test('a fetch that failed takes no room, is said to have failed, and may be asked for again', async () => {
  const image = await sample('one', 3);
  let failures = 0;
  const { peerReplicas } = node([image.descriptor], 3 * CHUNK, async (): Promise<FetchReport> => {
    failures += 1;
    throw new Error('nobody has it');
  });
  const request = () => peerReplicas.replicate({ ...image, from: maker });
  for (let time = 1; time <= 2; time += 1) {
    expect(await request()).toEqual({ kind: 'accepted' });
    while (peerReplicas.state(image.manifest.id)?.kind !== 'failed')
      await new Promise((resolve) => setImmediate(resolve));
    expect(failures).toBe(time);
  }
});

/** A node whose fetches wait until the test ends them, or its requester wants the image no longer. */
function waitingNode(known: readonly PackDescriptor[]) {
  const fetches: { readonly isAborted: () => boolean }[] = [];
  const { peerReplicas } = node(
    known,
    100 * CHUNK,
    (_, { signal } = {}) =>
      new Promise((_resolve, reject) => {
        fetches.push({ isAborted: () => signal?.aborted === true });
        signal?.addEventListener('abort', () => reject(signal.reason as Error), { once: true });
      }),
  );
  const begun = async (count: number): Promise<void> => {
    while (fetches.length < count) await new Promise((resolve) => setImmediate(resolve));
  };
  return { peerReplicas, fetches, begun };
}

test('an image that its requester wants no longer is fetched no further, unless another asked for it too', async () => {
  const image = await sample('one', 3);
  const { peerReplicas, fetches, begun } = waitingNode([image.descriptor]);
  const { id } = image.manifest;
  expect(peerReplicas.release(id, 'maker')).toBe(false);
  for (const from of [maker, 'other' as PeerId]) await peerReplicas.replicate({ ...image, from });
  await begun(1);
  expect(peerReplicas.release(id, 'maker')).toBe(true);
  expect(fetches[0]?.isAborted()).toBe(false);
  expect(peerReplicas.state(id)).toMatchObject({ kind: 'fetching' });
  expect(peerReplicas.release(id, 'other')).toBe(true);
  expect(fetches[0]?.isAborted()).toBe(true);
  expect(peerReplicas.state(id)).toBeUndefined();
  // asked for again at once, and what ended says nothing of it
  expect(await peerReplicas.replicate({ ...image, from: maker })).toEqual({ kind: 'accepted' });
  await begun(2);
  expect(peerReplicas.state(id)).toMatchObject({ kind: 'fetching' });
  await peerReplicas.close();
});
