import { imageRef, publicDomain } from '@quarry/content';
import type { PackId, Swarm } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { ingestImage } from '@quarry/image';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { exitCodeFor } from '../../src/cli/exit-codes.ts';
import type { FetchEnd } from '../../src/fetch-records/fetch-recorder.ts';
import { fetchToFile } from '../../src/images/fetch-to-file.ts';
import type { FetchToFileDeps } from '../../src/images/fetch-to-file.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { createSigner } from '../support/signer.ts';

const swarm: Swarm = {
  findRecords: async () => [],
  findManifest: async () => undefined,
  findDescriptor: async () => undefined,
  fetch: () => expect.fail('there is nothing to fetch'),
  awaitSignature: () => expect.fail('a seeder is asked only for an image of the origin'),
  reportNoSource() {},
};

/** Fetches an image that this host cannot get. Returns the exit code, and how long it took on the node's clock. */
async function fetchMissing(facts: {
  readonly peers: number;
  readonly expectsPeers: boolean;
  readonly isRefused?: boolean;
  readonly known?: Partial<Pick<FetchToFileDeps, 'swarm' | 'catalog' | 'trust'>>;
}) {
  const clock = createVirtualClock();
  const ended: FetchEnd[] = [];
  const fetching = fetchToFile(
    {
      clock,
      swarm,
      random: createSeededRandom(1),
      logger: silentLogger,
      metrics: createMetrics(),
      store: createMemoryPackStore(),
      catalog: createMemoryImageCatalog(),
      signer: createSigner(),
      trust: { publishers: [] },
      domain: publicDomain,
      encoding: 'off',
      storeDirectory: '',
      peerOfKey: () => '',
      peers: () => facts.peers,
      expectsPeers: facts.expectsPeers,
      whyAlone: () => undefined,
      fetchLog: { fetchEnded: (end) => void ended.push(end) },
      isRefused: () => facts.isRefused === true,
      ...facts.known,
    },
    { image: 'nothing.img' },
    {},
  ).then(
    () => expect.fail('the image does not exist'),
    (error: unknown) => {
      // the record of the download has the error and the time of the command
      const { message } = error as Error;
      expect(ended).toEqual([expect.objectContaining({ isOk: false, durationMs: clock.now(), message })]);
      return { exitCode: exitCodeFor(error), tookMs: clock.now() };
    },
  );
  let isOver = false;
  void fetching.finally(() => (isOver = true));
  while (!isOver) await clock.advance(100);
  return await fetching;
}

test('an image that nobody has is reported within seconds', async () => {
  expect(await fetchMissing({ peers: 0, expectsPeers: false })).toEqual({ exitCode: 3, tookMs: 0 });
  const requested = await fetchMissing({ peers: 2, expectsPeers: true });
  expect(requested.exitCode).toBe(3);
  expect(requested.tookMs).toBeLessThan(6_000);
});

test('if no peer answers at all, the exit code says that a later attempt may succeed', async () => {
  const alone = await fetchMissing({ peers: 0, expectsPeers: true });
  expect(alone.exitCode).toBe(4);
  expect(alone.tookMs).toBeLessThan(10_000);
});

test('a host that is banned reports at once that it is not connected', async () => {
  const banned = await fetchMissing({ peers: 0, expectsPeers: true, isRefused: true });
  expect(banned).toEqual({ exitCode: 4, tookMs: 0 });
});

test('a banned host with a part of the image does not wait for the rest', async () => {
  const [store, catalog, signer] = [createMemoryPackStore(), createMemoryImageCatalog(), createSigner()];
  const bytes = (async function* all() {
    yield createSeededRandom(2).bytes(100_000);
  })();
  const image = { ref: imageRef('nothing.img'), domain: publicDomain, bytes };
  await ingestImage({ store, catalog, signer, clock: createVirtualClock(), logger: silentLogger }, image);
  const known = {
    catalog,
    trust: { publishers: [signer.publicKey] },
    swarm: { ...swarm, findDescriptor: (id: PackId) => store.findPack(id) },
  };
  const banned = await fetchMissing({ peers: 0, expectsPeers: true, isRefused: true, known });
  expect(banned.exitCode).toBe(4);
  expect(banned.tookMs).toBeLessThan(1000);
});
