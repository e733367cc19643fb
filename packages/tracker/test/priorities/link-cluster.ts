// Real trackers, schedulers and fetchers on a virtual clock. Links have a bandwidth but no priorities, and chunks carry
// no data.
import { addChunk, addRun, chunksOf, copyChunkSet, createChunkSet, createPackDescriptor } from '@quarry/content';
import { fullChunkSet, hasChunk, publicScope } from '@quarry/content';
import type { PackDescriptor, PackCache, PackWant, PeerId, SegmentRequest, SegmentResult } from '@quarry/content';
import type { SegmentStream, Swarm } from '@quarry/content';
import { createRateLimit, createSeededRandom, silentLogger } from '@quarry/runtime';
import type { Abortable, Clock, RateLimit } from '@quarry/runtime';
import { createFetcher, serveSegments } from '../../src/index.ts';
import type { Fetcher } from '../../src/index.ts';
import { createLocalCluster } from '../support/local-cluster.ts';

export const CHUNK_BYTES = 65_536;
/** A full pack: 16 segments of 256 chunks. */
export const CHUNKS = 4096;
export const SEGMENT = 256;
export const MBIT = 125_000;
export const GIVE_UP_MS = 20_000;
const GRACE_MS = 2000;
const REQUEST_MS = 1;
/** How much a stream has in flight at a time: one TLS record, or one chunk on a fast link. */
const SLOW_SLICE_BYTES = 16_384;

export const descriptor: PackDescriptor = createPackDescriptor({
  dedupScope: publicScope,
  digests: createSeededRandom(1).bytes(32 * CHUNKS),
  lengths: Array.from({ length: CHUNKS }, () => CHUNK_BYTES),
});

export function wantsOf(first: number, count: number): PackWant[] {
  const chunks = createChunkSet(CHUNKS);
  addRun(chunks, first, Math.min(count, CHUNKS - first));
  return [{ pack: descriptor.id, chunks, descriptor }];
}

/** One direction of a link, modeled as a FIFO queue. */
class Link {
  #freeAtMs = 0;
  bytesPerSecond: number;

  constructor(bytesPerSecond: number) {
    this.bytesPerSecond = bytesPerSecond;
  }

  /** Returns the time at which the bytes will have been transmitted. */
  pass(bytes: number, nowMs: number): number {
    this.#freeAtMs = Math.max(nowMs, this.#freeAtMs) + (1000 * bytes) / this.bytesPerSecond;
    return this.#freeAtMs;
  }
}

export interface LinkHostOptions {
  readonly isSeeder?: boolean;
  /**
   * The number of chunks that the host has, from the start of the pack. Defaults to all for a seeder and none for a
   * node.
   */
  readonly has?: number;
  /** Link speed in each direction. Defaults to 1 Gbit/s. */
  readonly bytesPerSecond?: number;
  /** The host's upload rate limit, which prioritizes urgent responses. */
  readonly uploadLimit?: number;
}

export class LinkHost {
  readonly peer: PeerId;
  readonly present = createChunkSet(CHUNKS);
  readonly up: Link;
  readonly down: Link;
  readonly uploadLimit: RateLimit;
  fetcher!: Fetcher;
  /** All requests that the host has made, and those currently writing to the cache. */
  readonly requests: SegmentRequest[] = [];
  readonly arriving = new Set<SegmentRequest>();
  readonly listeners = new Set<Parameters<PackCache['onPresent']>[0]>();
  /** Called when the host's chunks or streams change. */
  readonly waiters = new Set<() => void>();
  sentBytes = 0;
  abortedStreams = 0;
  /** A stalled host sends nothing. */
  isStalled = false;
  /**
   * The cache's simulated state. Streams into the cache never finish in the `hanging` state, and reject in any other
   * fault state. In the `lost` state, the pack is also missing from the cache.
   */
  cache: 'good' | 'full' | 'failing' | 'hanging' | 'lost' = 'good';

  constructor(peer: PeerId, options: LinkHostOptions, clock: Clock) {
    const { isSeeder, has = isSeeder ? CHUNKS : 0, bytesPerSecond = 1000 * MBIT, uploadLimit = Infinity } = options;
    this.peer = peer;
    this.up = new Link(bytesPerSecond);
    this.down = new Link(bytesPerSecond);
    this.uploadLimit = createRateLimit(clock, uploadLimit);
    addRun(this.present, 0, has);
  }

  fetch(first: number, count: number, options: Parameters<Swarm['fetch']>[1] = {}): ReturnType<Swarm['fetch']> {
    return this.fetcher.fetch(wantsOf(first, count), options);
  }

  /** Returns the first missing chunk at or after `from`. */
  firstMissing(from: number): number {
    let chunk = from;
    while (hasChunk(this.present, chunk)) chunk += 1;
    return chunk;
  }

  wake(): void {
    for (const wake of this.waiters) wake();
  }
}

function cacheOf(host: LinkHost): PackCache {
  const cache: Partial<PackCache> = {
    present: () => (host.cache === 'lost' ? undefined : copyChunkSet(host.present)),
    inventory: () => [
      {
        pack: descriptor.id,
        dedupScope: descriptor.dedupScope,
        present: host.present,
        presentBytes: 0,
        cachedBytes: 0,
      },
    ],
    reference: () => ({ release() {} }),
    onPresent: (listener) => (host.listeners.add(listener), () => void host.listeners.delete(listener)),
    onAbsent: () => () => {},
  };
  return cache as PackCache;
}

/** Resolves to false if the source does not have the chunk and is not going to receive it. */
async function awaitChunk(clock: Clock, source: LinkHost, chunk: number, graceMs: number, { signal }: Abortable) {
  let graceEndMs = clock.now() + graceMs;
  while (source.isStalled || !hasChunk(source.present, chunk)) {
    const isComing = source.isStalled || [...source.arriving].some(({ chunks }) => hasChunk(chunks, chunk));
    if (!isComing && clock.now() >= graceEndMs) return false;
    const { promise, resolve } = Promise.withResolvers<void>();
    const cancel = isComing ? undefined : clock.after(graceEndMs - clock.now(), resolve);
    source.waiters.add(resolve);
    signal.addEventListener('abort', resolve as () => void);
    await promise;
    signal.removeEventListener('abort', resolve as () => void);
    source.waiters.delete(resolve);
    cancel?.();
    signal.throwIfAborted();
    if (isComing) graceEndMs = clock.now() + graceMs;
  }
  return true;
}

function receive(clock: Clock, host: LinkHost, source: LinkHost, request: SegmentRequest, options: Abortable) {
  const counts = { plainBytes: 0, wireBytes: 0, firstByteMs: 0, limitMs: 0, verifyMs: 0, writeMs: 0 };
  const isSlow = Math.min(host.down.bytesPerSecond, source.uploadLimit.bytesPerSecond) < 50 * MBIT;
  const sliceBytes = source.uploadLimit.slice(isSlow ? SLOW_SLICE_BYTES : CHUNK_BYTES);
  let isUrgent = request.isUrgent === true;

  const carry = async (chunk: number): Promise<void> => {
    for (let leftBytes = CHUNK_BYTES; leftBytes > 0; leftBytes -= sliceBytes) {
      const bytes = Math.min(leftBytes, sliceBytes);
      await source.uploadLimit.take(bytes, { ...options, isUrgent });
      source.sentBytes += bytes;
      const nowMs = clock.now();
      await clock.sleep(Math.max(source.up.pass(bytes, nowMs), host.down.pass(bytes, nowMs)) - nowMs, options);
      counts.wireBytes += bytes;
    }
    counts.plainBytes += CHUNK_BYTES;
    if (request.into) return;
    addChunk(host.present, chunk);
    const piece = Math.floor(chunk / descriptor.chunksPerPiece);
    for (const listener of host.listeners) listener(descriptor.id, piece, 1 << (chunk % descriptor.chunksPerPiece));
    host.wake();
  };
  const run = async (): Promise<SegmentResult['outcome']> => {
    if (!request.into && host.cache === 'hanging') await new Promise(() => {});
    if (!request.into && host.cache !== 'good') throw new Error('the disk is full');
    if (!request.into) host.arriving.add(request);
    host.wake();
    let outcome: SegmentResult['outcome'] = 'complete';
    try {
      await clock.sleep(REQUEST_MS, options);
      for (const chunk of chunksOf(request.chunks)) {
        const graceMs = request.skipsMissing || outcome === 'absent' ? 0 : GRACE_MS;
        if (await awaitChunk(clock, source, chunk, graceMs, options)) await carry(chunk);
        else outcome = 'absent';
      }
    } catch (error) {
      if (error !== options.signal.reason) throw error;
      host.abortedStreams += 1;
      outcome = 'aborted';
    }
    host.arriving.delete(request);
    host.wake();
    return outcome;
  };
  host.requests.push(request);
  const stream: SegmentStream = {
    receivedBytes: () => counts.plainBytes,
    soFar: () => ({ ...counts, outcome: 'aborted' }),
    prioritize: () => void (isUrgent = true),
    done: run().then((outcome) => ({ ...counts, outcome })),
  };
  return stream;
}

export interface LinkCluster {
  readonly clock: ReturnType<typeof createLocalCluster>['clock'];
  readonly seeder: LinkHost;
  readonly nodes: readonly LinkHost[];
  /** The first node. */
  readonly host: LinkHost;
  /** The hosts that the tracker has suspended as sources. */
  readonly suspended: () => readonly unknown[];
  /** Advances the clock until the work finishes and returns the elapsed milliseconds. Rejects if the work rejects. */
  readonly time: (work: Promise<unknown>) => Promise<number>;
}

/** Resolves when the tracker has settled. */
export async function startLinkCluster(
  nodeOptions: readonly LinkHostOptions[],
  seederOptions: LinkHostOptions = {},
): Promise<LinkCluster> {
  const { clock, add } = createLocalCluster();
  const hosts = new Map<PeerId, LinkHost>();
  const start = (name: string, options: LinkHostOptions) => {
    const local = add(name, { role: options.isSeeder ? 'seeder' : 'node' });
    const host = new LinkHost(local.peer, options, clock);
    const service = serveSegments(local.tracker, local);
    const transfer = {
      receive: (request: SegmentRequest, abortOptions: Abortable) =>
        receive(clock, host, hosts.get(request.source.peer) as LinkHost, request, abortOptions),
    };
    const deps = { ...local, clock, logger: silentLogger, transfer, cache: cacheOf(host), ban() {} };
    host.fetcher = createFetcher(deps, { giveUpMs: GIVE_UP_MS });
    hosts.set(host.peer, host);
    local.start();
    return { host, service };
  };
  const seeder = start('seeder', { ...seederOptions, isSeeder: true });
  const nodes = nodeOptions.map((options, at) => start(`n${'abcdefghijkmnopqrstuvwxyz'[at]}`, options).host);
  await clock.advance(4000);

  const time = async (work: Promise<unknown>): Promise<number> => {
    const beganAtMs = clock.now();
    let endedAtMs: number | undefined;
    const end = (): void => void (endedAtMs = clock.now());
    work.then(end, end);
    for (let stepMs = 1; endedAtMs === undefined; stepMs = Math.min(2 * stepMs, 50)) {
      if (clock.now() - beganAtMs > 600_000) throw new Error('the work did not finish within 10 simulated minutes');
      await clock.advance(stepMs);
    }
    await work;
    return endedAtMs - beganAtMs;
  };
  const suspended = () => seeder.service.stats().suspended;
  return { clock, seeder: seeder.host, nodes, host: nodes[0] as LinkHost, suspended, time };
}

/** Starts a background fetch of the entire pack. */
export function fillInBackground(host: LinkHost): ReturnType<Swarm['fetch']> {
  const wants = [{ pack: descriptor.id, chunks: fullChunkSet(CHUNKS), descriptor }];
  return host.fetcher.fetch(wants, { priority: 'background' });
}
