import { imageRef, publicScope } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { createDownloadTable } from '@quarry/download/history';
import { ingestImage } from '@quarry/image';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { exitCodeFor } from '../../../src/cli/exit-codes.ts';
import { startFetch } from '../../../src/control/control-api.ts';
import { createInProcessClient } from '../../../src/control/control-client.ts';
import { fetchRoutes, type FetchRoutesDeps } from '../../../src/features/fetch/fetch-routes.ts';
import { createFetchDeps } from '../../support/fetch-deps.ts';
import { createSigner } from '../../support/signer.ts';

/** Fetches an image that is unavailable to this host. Returns the exit code and the elapsed virtual time. */
async function fetchMissing(facts: {
  readonly peers: number;
  readonly expectsPeers: boolean;
  readonly isRefused?: boolean;
  readonly known?: Partial<Pick<FetchRoutesDeps, 'swarm' | 'catalog' | 'trust'>>;
}) {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  const routes = fetchRoutes({
    ...createFetchDeps([]),
    downloads,
    clock,
    peers: () => facts.peers,
    expectsPeers: facts.expectsPeers,
    isRefused: () => facts.isRefused === true,
    ...facts.known,
  });
  const fetching = createInProcessClient(routes)
    .call(startFetch, { id: '1', image: 'nothing.img' })
    .then(
      () => expect.fail('the fetch should have failed'),
      (error: unknown) => {
        // The history entry must have the same error and duration as the command.
        const { message } = error as Error;
        expect(downloads.history()).toMatchObject([{ result: 'failed', durationMs: clock.now(), message }]);
        return { exitCode: exitCodeFor(error), tookMs: clock.now() };
      },
    );
  let isOver = false;
  void fetching.finally(() => (isOver = true));
  while (!isOver) await clock.advance(100);
  return await fetching;
}

test('fails within seconds if no host has the image', async () => {
  expect(await fetchMissing({ peers: 0, expectsPeers: false })).toEqual({ exitCode: 3, tookMs: 0 });
  const requested = await fetchMissing({ peers: 2, expectsPeers: true });
  expect(requested.exitCode).toBe(3);
  expect(requested.tookMs).toBeLessThan(6_000);
});

test('exits with the code for a temporary failure if no peer is reachable', async () => {
  const isolated = await fetchMissing({ peers: 0, expectsPeers: true });
  expect(isolated.exitCode).toBe(4);
  expect(isolated.tookMs).toBeLessThan(10_000);
});

test('fails immediately on a banned host, because it cannot connect to any peer', async () => {
  const banned = await fetchMissing({ peers: 0, expectsPeers: true, isRefused: true });
  expect(banned).toEqual({ exitCode: 4, tookMs: 0 });
});

test('does not wait for the rest of a partially cached image on a banned host', async () => {
  const [cache, catalog, signer] = [createMemoryPackCache(), createMemoryImageCatalog(), createSigner()];
  const bytes = (async function* all() {
    yield createSeededRandom(2).bytes(100_000);
  })();
  const image = { ref: imageRef('nothing.img'), dedupScope: publicScope, bytes };
  await ingestImage({ cache, catalog, signer, clock: createVirtualClock(), logger: silentLogger }, image);
  const known = {
    catalog,
    trust: { keys: [signer.publicKey] },
    swarm: { ...createFetchDeps([]).swarm, findDescriptor: (id: PackId) => cache.findPack(id) },
  };
  const banned = await fetchMissing({ peers: 0, expectsPeers: true, isRefused: true, known });
  expect(banned.exitCode).toBe(4);
  expect(banned.tookMs).toBeLessThan(1000);
});
