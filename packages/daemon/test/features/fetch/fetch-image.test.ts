// Tests the `quarry fetch` client against the daemon's routes over a real Unix socket.
import { createHash } from 'node:crypto';
import { mkdtemp, readdir, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Origin } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import { createLifecycle, createSeededRandom, systemClock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { propertyRuns } from '../../../../../test/setup/property-runs.ts';
import { anyRef, createTestNode, ingestBytes, type TestNode } from '../../../../image/test/support/test-node.ts';
import { exitCodeFor, exitCodes } from '../../../src/cli/exit-codes.ts';
import { fetchImage, type FetchRequest } from '../../../src/features/fetch/fetch-image.ts';
import { createRouteTable } from '../../../src/control/handle-control-request.ts';
import { createControlClient } from '../../../src/control/control-client.ts';
import { serveControl } from '../../../src/control/control-server.ts';
import { fetchRoutes } from '../../../src/features/fetch/fetch-routes.ts';
import { createFetchDeps } from '../../support/fetch-deps.ts';

const CHUNK = 65_536;
const random = createSeededRandom(5);
const hashOf = (bytes: Uint8Array): string => `sha256:${createHash('sha256').update(bytes).digest('hex')}`;
const sparse = Buffer.concat([random.bytes(CHUNK), Buffer.alloc(40 * CHUNK), random.bytes(CHUNK), Buffer.alloc(CHUNK)]);

let root = '';
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-fetch-'));
});
afterEach(() => rm(root, { recursive: true }));

async function seederOf(bytes: Uint8Array): Promise<TestNode> {
  const seeder = createTestNode();
  await ingestBytes(seeder, bytes);
  return seeder;
}

function originOf(bytes: Uint8Array): Origin {
  const origin = createMemoryOrigin();
  origin.put(anyRef, bytes);
  return origin;
}

async function startHost(seeders: readonly TestNode[], origin?: Origin) {
  const directory = await mkdtemp(join(root, 'host-'));
  const deps = { ...createFetchDeps(seeders), origin, clock: systemClock };
  const swarm = { ...deps.swarm, fetch: vi.fn<typeof deps.swarm.fetch>((...args) => deps.swarm.fetch(...args)) };
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const socket = join(directory, 'socket');
  await serveControl(createRouteTable(fetchRoutes({ ...deps, swarm })), socket, lifecycle);
  const destination = join(directory, 'image');
  const fetch = (request: Partial<FetchRequest> = {}) =>
    fetchImage(createControlClient(socket), { image: anyRef, destination, ...request });
  return { ...deps, swarm, directory, destination, fetch };
}

test("writes a sparse file with the image's exact contents, whether it comes from a seeder or the origin", async () => {
  const runs = fc.array(fc.record({ isData: fc.boolean(), chunks: fc.constantFrom(1, 3, 17) }), { maxLength: 5 });
  const check = fc.property(runs, fc.boolean(), async (chosen, isSigned) => {
    const parts = chosen.map(({ isData, chunks }) =>
      isData ? random.bytes(chunks * CHUNK) : Buffer.alloc(chunks * CHUNK),
    );
    const image = Buffer.concat(parts);
    const dataBytes = chosen.reduce((sum, { isData, chunks }) => sum + (isData ? chunks * CHUNK : 0), 0);
    const host = isSigned ? await startHost([await seederOf(image)]) : await startHost([], originOf(image));
    const report = await host.fetch({ expectedHash: hashOf(image) });
    expect(image.equals(await readFile(host.destination))).toBe(true);
    expect((await stat(host.destination)).blocks * 512).toBeLessThan(dataBytes + CHUNK);
    const sources = { peer: host.cache.usage().presentBytes, origin: isSigned ? 0 : image.length };
    expect(report).toMatchObject({ isSigned, isHashChecked: true, bytesBySource: sources });
    expect(host.downloads.recent()).toMatchObject([{ isOk: true, bytesBySource: report.bytesBySource }]);
  });
  const examples: [{ isData: boolean; chunks: 1 | 3 | 17 }[], boolean][] = [
    [[], true],
    [[], false],
    [[{ isData: false, chunks: 17 }], true],
  ];
  await fc.assert(check, { examples, numRuns: examples.length + propertyRuns(12) });
});

test('serves all ranges of an image from a single swarm fetch', async () => {
  const host = await startHost([await seederOf(sparse)]);
  await host.fetch();
  expect(sparse.equals(await readFile(host.destination))).toBe(true);
  expect(host.swarm.fetch).toHaveBeenCalledOnce();
});

test('leaves no file if the origin sends corrupt data, and records the error in the daemon', async () => {
  const origin = originOf(sparse);
  const open: Origin['open'] = () => ReadableStream.from([Buffer.alloc(sparse.length, 1)]);
  const host = await startHost([], { ...origin, open });
  await expect(host.fetch()).rejects.toMatchObject({ code: 'IMAGE_HASH_MISMATCH' });
  expect(await readdir(host.directory)).toEqual(['socket']);
  await expect.poll(() => host.downloads.recent()).toMatchObject([{ isOk: false, error: 'IMAGE_HASH_MISMATCH' }]);
});

test('reports the error of a download that fails after its first bytes', async () => {
  const origin = originOf(sparse);
  async function* open(): AsyncGenerator<Uint8Array> {
    yield sparse.subarray(0, CHUNK);
  }
  const host = await startHost([], { ...origin, open });
  const error: unknown = await host.fetch().catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ details: { codes: ['IMAGE_ORIGIN_MISMATCH'] } });
  expect(exitCodeFor(error)).toBe(exitCodes.integrity.code);
  expect(await readdir(host.directory)).toEqual(['socket']);
});

test("rejects --check-hash if the image's hash is unknown", async () => {
  const host = await startHost([await seederOf(sparse)]);
  await expect(host.fetch({ checkHash: true })).rejects.toMatchObject({ code: 'DAEMON_BAD_REQUEST' });
});
