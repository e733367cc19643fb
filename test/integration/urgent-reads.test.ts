// Tests urgent fetches with real caches, threads and sockets. The tests count bytes, because timings depend on the
// machine.
import { symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { addRun, createChunkSet, fullChunkSet } from '@quarry/content';
import type { PackWant, VerifiedPiece } from '@quarry/content';
import { samplePack } from '@quarry/content/sample-pack';
import type { SamplePack } from '@quarry/content/sample-pack';
import { generateClusterKey, parseClusterKey } from '@quarry/network';
import { createShapedLink, findFreePort, until } from '@quarry/rig';
import { createLifecycle, systemClock, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { startFetchingHost } from './support/fetching-host.ts';

const CHUNK_BYTES = 65_536;
/** 32 segments of 16 chunks, which take more than a minute to transfer at the limited rate. */
const CHUNKS = 512;
const BYTES_PER_SECOND = 400_000;
const NO_LIMITS = { uploadBytesPerSecond: Infinity, downloadBytesPerSecond: Infinity };
const tcp = (port: number | undefined): string[] => [`/ip4/127.0.0.1/tcp/${port}`];
const pack = samplePack({ seed: 60, chunkCount: CHUNKS, chunkBytes: () => CHUNK_BYTES });

function wantsOf({ descriptor }: SamplePack, first: number, count: number): PackWant[] {
  const chunks = createChunkSet(descriptor.chunkCount);
  addRun(chunks, first, count);
  return [{ pack: descriptor.id, chunks, descriptor }];
}

async function startHosts(linkBytesPerSecond?: number) {
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const clusterKey = parseClusterKey(generateClusterKey(systemRandom));
  const port = await findFreePort();
  const linkOptions = linkBytesPerSecond && { rateBytesPerSecond: linkBytesPerSecond, targets: [port] };
  const link = linkOptions ? await createShapedLink({ clock: systemClock }, linkOptions) : undefined;
  lifecycle.onClose('link', () => link?.close());
  const addresses = { listen: tcp(port), announce: tcp(link?.ports[0] ?? port) };
  const seeder = await startFetchingHost({ clusterKey, ...addresses }, lifecycle);
  const node = await startFetchingHost({ clusterKey, seeder }, lifecycle);
  for (const { cache } of [seeder, node]) await cache.addPack(pack.descriptor);
  for (const piece of pack.pieces()) await seeder.cache.writePiece(piece);
  await until(() => node.client.current()?.peer === seeder.peer);
  return { seeder, node, signal: lifecycle.signal };
}

test.each(['link', 'download limit', 'upload limit', 'quota'])(
  'receives fewer background bytes than urgent bytes during an urgent fetch while the %s is saturated',
  async (bottleneck) => {
    const { seeder, node, signal } = await startHosts(bottleneck === 'link' ? BYTES_PER_SECOND : undefined);
    if (bottleneck === 'download limit')
      node.transfer.setRates({ ...NO_LIMITS, downloadBytesPerSecond: BYTES_PER_SECOND });
    if (bottleneck === 'upload limit')
      seeder.transfer.setRates({ ...NO_LIMITS, uploadBytesPerSecond: BYTES_PER_SECOND });
    if (bottleneck === 'quota') seeder.quota.setLimit({ bytesPerSecond: BYTES_PER_SECOND, reads: Infinity });
    const all = [{ pack: pack.descriptor.id, chunks: fullChunkSet(CHUNKS) }];
    const fill = node.fetcher.fetch(all, { priority: 'background', signal });
    fill.catch(() => {}); // aborted when the test finishes
    const receivedBytes = (): number => node.transfer.stats().receivedBytes;
    const urgentChunks = 6;
    // The first range is at the end of a segment that a background stream is already fetching.
    for (const first of [16 - urgentChunks, 300]) {
      await until(() => node.fetcher.runningStreams().filter(({ wireBytes }) => wireBytes > 0).length > 1);
      const before = receivedBytes();
      const report = await node.fetcher.fetch(wantsOf(pack, first, urgentChunks), { priority: 'urgent' });
      expect(receivedBytes() - before).toBeLessThan(2 * urgentChunks * CHUNK_BYTES);
      expect(report.bytesBySource.seeder).toBe(report.wantedBytes);
      const bytes = await node.cache.readChunks(pack.descriptor.id, first, urgentChunks);
      expect(Buffer.compare(bytes, pack.run(first, urgentChunks))).toBe(0);
    }
  },
);

test('delivers the chunks of an urgent fetch in memory if the disk is full', async () => {
  const { node } = await startHosts();
  const { id } = pack.descriptor;
  await symlink('/dev/full', join(node.directory, 'packs', id.slice(0, 2), `${id}.pack`));
  const pieces: VerifiedPiece[] = [];
  const onUncached = (piece: VerifiedPiece): void => void pieces.push({ ...piece, bytes: piece.bytes.slice() });
  await node.fetcher.fetch(wantsOf(pack, 14, 5), { priority: 'urgent', onUncached });
  const bytes = Buffer.concat(pieces.sort((a, b) => a.piece - b.piece).map((piece) => piece.bytes));
  expect(Buffer.compare(bytes, pack.run(14, 5))).toBe(0);
  await expect(node.fetcher.fetch(wantsOf(pack, 14, 5))).rejects.toMatchObject({ code: 'CACHE_DISK_FULL' });
});
