// A host with a real cache, a real thread and real sockets.
import { mkdtemp, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { addChunk, chunkOffset, chunksOf, createChunkSet, fullChunkSet, hasChunk } from '@quarry/content';
import type { PeerId, SegmentSource, SegmentStream, SendQuota } from '@quarry/content';
import { samplePack } from '@quarry/content/sample-pack';
import type { SamplePack, SamplePackOptions } from '@quarry/content/sample-pack';
import { certify, createIdentity, createLibp2pNetwork, generateClusterKey, parseClusterKey } from '@quarry/network';
import type { ClusterKey } from '@quarry/network';
import { createVirtualClock, silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { createTransfer } from '@quarry/transfer';
import type { TransferOptions } from '@quarry/transfer';
import { parentDirectory } from '../../../cache/test/temporary-cache.ts';
import type { Credentials } from './raw-peer.ts';

export const newClusterKey = (): ClusterKey => parseClusterKey(generateClusterKey(systemRandom));
const CLUSTER_KEY = newClusterKey();

export async function newCredentials(clusterKey: ClusterKey = CLUSTER_KEY): Promise<Credentials> {
  // Use the longest allowed name and zone, which must not prevent a host from using the data port.
  const facts = { role: 'node', name: 'n'.repeat(64), zone: 'z'.repeat(64) } as const;
  return await certify(await createIdentity(systemRandom), facts, clusterKey);
}

let lastSeed = 0;

/** Creates a pack that no host has yet. By default it has one segment of two pieces. */
export function newPack(options: Partial<SamplePackOptions> = {}): SamplePack {
  return samplePack({ seed: (lastSeed += 1), chunkCount: 8, chunkBytes: (chunk) => 3000 + chunk, ...options });
}

export type TestHost = Awaited<ReturnType<typeof startHost>>;

/** The main thread uses a virtual clock, so a request waits for missing chunks until the test advances the clock. */
export async function startHost(
  options: Partial<TransferOptions> & { readonly quota?: SendQuota; readonly parent?: string } = {},
) {
  const { parent = parentDirectory() } = options;
  const directory = await mkdtemp(join(parent, 'quarry-transfer-'));
  const credentials = await newCredentials();
  const real = { clock: systemClock, logger: silentLogger };
  const disk = await createDiskCache(real, { directory, reserveBytes: 0, reserveFraction: 0 });
  const listen = ['/ip4/127.0.0.1/tcp/0'];
  const network = await createLibp2pNetwork({ ...credentials, ...real, random: systemRandom }, { listen });
  const [cache, clock] = [disk.packs, createVirtualClock()];
  const [banned, otherZone] = [new Set<PeerId>(), new Set<PeerId>()];
  const rules = { admits: (peer: PeerId) => !banned.has(peer), isOtherZone: (peer: PeerId) => otherZone.has(peer) };
  const deps = { ...credentials, ...rules, cache, network, quota: options.quota, clock, logger: silentLogger };
  const transfer = await createTransfer(deps, { listen, cores: 8, ...options });
  const peer = credentials.identity.peerId;
  const source: SegmentSource = { peer, addresses: network.addresses(), dataAddresses: transfer.addresses() };
  const port = Number(source.dataAddresses[0]?.split(':').at(-1));
  const pathOf = ({ descriptor: { id } }: SamplePack): string => join(directory, 'packs', id.slice(0, 2), `${id}.pack`);

  return {
    peer,
    port,
    source,
    deps,
    cache,
    network,
    transfer,
    clock,
    banned,
    otherZone,
    directory,
    pathOf,
    /** Caches an entire pack, or only the given pieces. */
    async put(pack: SamplePack, pieces = pack.pieces()): Promise<void> {
      await cache.addPack(pack.descriptor);
      for (const piece of pieces) await cache.writePiece(piece);
    },
    async receive(
      from: { readonly source: SegmentSource },
      { descriptor }: SamplePack,
      wanted: { readonly segment?: number; readonly chunks?: readonly number[]; readonly signal?: AbortSignal } = {},
    ): Promise<SegmentStream> {
      const { segment = 0, signal = new AbortController().signal } = wanted;
      const chunks = (wanted.chunks ? createChunkSet : fullChunkSet)(descriptor.chunkCount);
      for (const chunk of wanted.chunks ?? []) addChunk(chunks, chunk);
      await cache.addPack(descriptor);
      return transfer.receive({ source: from.source, descriptor, segment, chunks }, { signal });
    },
    /** Lists the cached chunks. Throws if any of them is corrupt. */
    async chunksOf(pack: SamplePack): Promise<number[]> {
      const chunks = [...chunksOf(cache.present(pack.descriptor.id) ?? createChunkSet(1))];
      for (const chunk of chunks)
        if (Buffer.compare(await cache.readChunks(pack.descriptor.id, chunk, 1), pack.chunk(chunk)) !== 0)
          throw new Error(`chunk ${chunk} is corrupt`);
      return chunks;
    },
    /** Resolves once the chunks are cached. A stream's byte counter rises earlier, before its thread has marked them. */
    untilCached: ({ descriptor }: SamplePack, chunks: readonly number[]): Promise<void> =>
      until(() => {
        const present = cache.present(descriptor.id);
        return present && chunks.every((chunk) => hasChunk(present, chunk));
      }),
    /** Overwrites some bytes near the start of a chunk in its pack file. */
    async damage(pack: SamplePack, chunk: number): Promise<void> {
      await using file = await open(pathOf(pack), 'r+');
      await file.write(Buffer.from('rotten'), 0, 6, chunkOffset(pack.descriptor, chunk) + 100);
    },
    /** Advances the clock until the promise settles. */
    async afterWaiting<T>(promise: Promise<T>): Promise<T> {
      const pending = Symbol('pending');
      while ((await Promise.race([promise, sleep(5, pending)])) === pending) await clock.advance(1000);
      return await promise;
    },
    async close(): Promise<void> {
      await transfer.close();
      await network.close();
      await disk.close();
      await rm(directory, { recursive: true, force: true });
    },
  };
}

export function range(first: number, end: number): number[] {
  return Array.from({ length: end - first }, (_, i) => first + i);
}

/** Resolves when the condition is true. */
export async function until(condition: () => unknown): Promise<void> {
  while (!(await condition())) await sleep(2);
}
