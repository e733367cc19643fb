// How a daemon collects the facts for a plan: its own, those of trusted members, and Glance's; and what it reports if
// that fails.
import {
  addRun,
  createChunkSet,
  createManifestBuilder,
  createPackDescriptor,
  digestOf,
  domain,
  fixed64k,
  imageRef,
  publicDomain,
  signImageRecord,
} from '@quarry/content';
import type { Domain, ImageRecord, Manifest, Origin, PackDescriptor, PeerId, Signer } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { CodedError, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { collectFacts } from '../../../src/features/plan/collect-facts.ts';
import type { PlanningDeps, PlanningMember } from '../../../src/features/plan/collect-facts.ts';
import { createSigner } from '../../support/signer.ts';
import { link } from './support/sample-facts.ts';

const CHUNK = 65_536;
const project = domain('project:p1');

interface Sample {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  readonly descriptor: PackDescriptor;
}

async function sample(
  name: string,
  chunks: number,
  whose: Domain = publicDomain,
  maker: Signer = createSigner(),
): Promise<Sample> {
  const digests = Buffer.concat(Array.from({ length: chunks }, (_, i) => digestOf(Buffer.from(`${name} ${i}`))));
  const lengths = Array.from({ length: chunks }, () => CHUNK);
  const salt = whose === publicDomain ? undefined : new Uint8Array(256).fill(7);
  const descriptor = createPackDescriptor({ domain: whose, digests, lengths, salt });
  const builder = createManifestBuilder({ domain: whose, cutter: fixed64k });
  for (let chunk = 0; chunk < chunks; chunk += 1) builder.addChunk(descriptor.id, chunk, CHUNK);
  if (descriptor.secret) builder.addSecret(descriptor.id, descriptor.secret);
  const hash = { algorithm: 'sha256' as const, value: Buffer.from(digestOf(Buffer.from(name))).toString('hex') };
  const manifest = builder.build({ hash });
  const { imageBytes, id } = manifest;
  const fields = { ref: imageRef(name), domain: whose, imageBytes, hash, manifest: id, publishedAtMs: 0 };
  return { record: await signImageRecord(fields, maker), manifest, descriptor };
}

/** Glance with these images and no others. */
function glanceWith(...images: readonly Sample[]): Origin {
  const unused = (): never => expect.fail('a plan reads nothing');
  return {
    kind: 'glance',
    async describe(ref) {
      const found = images.find(({ record }) => record.ref === ref);
      if (!found) throw new CodedError('ORIGIN_NOT_FOUND', 'there is none');
      const { imageBytes, hash, domain: whose } = found.record;
      return { ref, name: ref, imageBytes, hash, domain: whose, format: 'raw', version: '1' };
    },
    list: unused,
    open: unused,
    canRange: unused,
    close: async () => {},
  };
}

interface Choice extends Partial<PlanningDeps> {
  /** What members publish, and how they can be asked: private ones only by who names their hash. */
  readonly published?: readonly Sample[];
}

const self: PlanningMember = { peer: 'self' as PeerId, zone: '', role: 'seeder', addresses: [] };
const other: PlanningMember = { peer: 'other' as PeerId, zone: 'z1', role: 'node', addresses: ['/ip4/10.0.0.2/tcp/1'] };

function planningOf({ published = [], ...deps }: Choice = {}) {
  const all: PlanningDeps = {
    self,
    store: createMemoryPackStore(),
    catalog: createMemoryImageCatalog(),
    swarm: {
      async findRecords(ref, { hash } = {}) {
        return published
          .map(({ record }) => record)
          .filter(
            (record) => record.ref === ref && (record.domain === publicDomain || record.hash?.value === hash?.value),
          );
      },
      findManifest: async (id) => published.find(({ manifest }) => manifest.id === id)?.manifest,
      async findDescriptor(id, { secret } = {}) {
        const found = published.find(({ descriptor }) => descriptor.id === id)?.descriptor;
        return found?.secret && !secret ? undefined : found;
      },
    },
    members: () => [other],
    holdings: async () => new Map(),
    origin: undefined,
    trusts: () => true,
    findId: async (image) => image,
    ownLink: async () => link,
    requestLink: async () => ({ ...link, uploadBytesPerSecond: 5, cores: 16 }),
    limits: () => ({
      uploadBytesPerSecond: null,
      downloadBytesPerSecond: null,
      originBytesPerSecond: null,
      originReads: null,
    }),
    wireRatio: () => 1,
    clock: createVirtualClock(),
    logger: silentLogger,
    ...deps,
  };
  return { facts: (images: readonly string[]) => collectFacts(all, images, {}) };
}

test('a local image needs no peer, and this daemon is listed as its holder', async () => {
  const image = await sample('here', 5);
  const [store, catalog] = [createMemoryPackStore(), createMemoryImageCatalog()];
  await store.addPack(image.descriptor);
  await catalog.putManifest(image.manifest);
  await catalog.putRecord(image.record);
  const some = createChunkSet(5);
  addRun(some, 1, 2);
  addRun(some, 4, 1);
  const facts = await planningOf({
    store,
    catalog,
    holdings: async () => new Map([[other.peer, { whole: new Map([[image.descriptor.id, some]]), partial: [] }]]),
  }).facts(['here']);
  expect(facts.images).toEqual([
    { image: 'here', kind: 'known', imageBytes: 5 * CHUNK, domain: 'public', chunks: [{ pack: 0, runs: [0, 5] }] },
  ]);
  expect(facts.packs).toEqual([{ chunkCount: 5, lengths: null, lastBytes: CHUNK }]);
  expect(facts.members).toEqual([
    { ...self, link, holds: [] },
    { ...other, link: { ...link, uploadBytesPerSecond: 5, cores: 16 }, holds: [{ pack: 0, runs: [1, 2, 4, 1] }] },
  ]);
});

test('a public image is found only with the signature of a trusted seeder', async () => {
  const image = await sample('public', 2);
  const trusting = planningOf({
    published: [image],
    trusts: ({ publisher }) => Buffer.compare(publisher, image.record.publisher) === 0,
  });
  expect((await trusting.facts(['public'])).images[0]?.kind).toBe('known');
  const doubting = planningOf({ published: [image], origin: glanceWith(image), trusts: () => false });
  expect((await doubting.facts(['public'])).images[0]?.kind).not.toBe('known');
  await expect(planningOf({ published: [image], trusts: () => false }).facts(['public'])).rejects.toMatchObject({
    code: 'DAEMON_IMAGE_NOT_FOUND',
    message: expect.stringMatching(/public .*Run the command on the seeder/),
  });
});

test('a private image is only found with its hash from Glance', async () => {
  const image = await sample('private', 2, project);
  const facts = await planningOf({ published: [image], origin: glanceWith(image) }).facts(['private']);
  expect(facts.images[0]).toMatchObject({ kind: 'known', domain: 'project:p1' });
  await expect(planningOf({ published: [image] }).facts(['private'])).rejects.toMatchObject({
    code: 'DAEMON_IMAGE_NOT_FOUND',
  });
});

test('only the size counts if no peer has the image with the hash from Glance', async () => {
  const [fresh, stale] = [await sample('image', 3), await sample('other content', 2)];
  const origin = glanceWith(fresh);
  const alone = await planningOf({ origin }).facts(['image']);
  expect(alone.images[0]).toMatchObject({ kind: 'unmade', imageBytes: 3 * CHUNK });
  const replaced = { ...stale, record: { ...stale.record, ref: imageRef('image') } };
  const misled = await planningOf({ origin, published: [replaced], trusts: () => false }).facts(['image']);
  expect(misled.images[0]).toMatchObject({ kind: 'unmade', why: expect.stringContaining('no seeder of this cluster') });
});

test('all images that nobody knows are named at once, with what the store says of each', async () => {
  const planning = planningOf({ origin: glanceWith() });
  await expect(planning.facts(['a', 'b'])).rejects.toThrow(/a \(.*ORIGIN_NOT_FOUND\), b \(/);
});

test('two images that share a pack name it once, and a link speed that makes no sense is ignored', async () => {
  const maker = createSigner();
  const [one, two] = [await sample('one', 4, publicDomain, maker), await sample('two', 4, publicDomain, maker)];
  const both = createManifestBuilder({ domain: publicDomain, cutter: fixed64k });
  both.addChunk(one.descriptor.id, 3, CHUNK);
  both.addChunk(two.descriptor.id, 0, CHUNK);
  const manifest = both.build({ hash: undefined });
  const { publicKey } = maker;
  const record = await signImageRecord(
    {
      ref: imageRef('both'),
      domain: publicDomain,
      imageBytes: 2 * CHUNK,
      hash: undefined,
      manifest: manifest.id,
      publishedAtMs: 0,
    },
    maker,
  );
  const facts = await planningOf({
    published: [one, two, { record, manifest, descriptor: one.descriptor }],
    trusts: ({ publisher }) => Buffer.compare(publisher, publicKey) === 0,
    requestLink: async () => ({ linkBytesPerSecond: -1 }),
  }).facts(['one', 'both']);
  expect(facts.packs.length).toBe(2);
  expect(facts.images.map((image) => image.kind === 'known' && image.chunks)).toEqual([
    [{ pack: 0, runs: [0, 4] }],
    [
      { pack: 0, runs: [3, 1] },
      { pack: 1, runs: [0, 1] },
    ],
  ]);
  expect(facts.members[1]).toEqual({ ...other, link: null, holds: [] });
});
