/**
 * A test cluster that runs the real pin code and wire messages on a virtual clock. Caches are in memory, and a fake
 * swarm serves every chunk from a fixed library of packs.
 */
import { generateKeyPairSync, sign } from 'node:crypto';
import {
  asImage,
  chunksOf,
  createManifestBuilder,
  decodeManifest,
  encodeManifest,
  imageKeyOf,
  ownPacksOf,
  digestHex,
  dedupScope,
  fixed64k,
  rawImageRef,
  imageRef,
} from '@quarry/content';
import { publicScope, signImageRecord, verifyImageRecord } from '@quarry/content';
import type { ChunkSet, ImageKey, ImageRecord, Manifest, PackId, PackCache, PeerId, Signer } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { addToCatalog } from '@quarry/download';
import type { FoundManifest, SignAnswer, SignRequest } from '@quarry/download';
import { createDownloadTable } from '@quarry/download/history';
import { removeImage } from '@quarry/image';
import type { CallHandler } from '@quarry/network';
import { SwarmError } from '@quarry/network/messages';
import { createLifecycle, createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import { onTestFinished } from 'vitest';
import { DEFAULT_GROUP, type HostGroups } from '../src/groups.ts';
import { openPins } from '../src/open-pins.ts';
import type { PinsDeps } from '../src/open-pins.ts';
import type { PinOwner, WantedPin } from '../src/pin.ts';
import { createServedProjects } from '../src/shelved/served-projects.ts';
import type { GlanceSnapshot } from '../src/shelved/snapshots.ts';

export const CHUNK = 65_536;
export const PACK_CHUNKS = 4;
export const PACK_BYTES = PACK_CHUNKS * CHUNK;
export const DAY_MS = 86_400_000;
const PROJECT = dedupScope('project:a');
const NO_BYTES = { local: 0, peer: 0, seeder: 0, origin: 0 };

export function createSigner(): Signer {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  return {
    publicKey: new Uint8Array(publicKey.export({ format: 'der', type: 'spki' }).subarray(-32)),
    sign: async (bytes) => new Uint8Array(sign(null, bytes, privateKey)),
  };
}

const seederKey = createSigner();
export const trust = { keys: [seederKey.publicKey] };

/** Packs 0 to 3 are public, and 4 to 11 are private. */
const library = Array.from({ length: 12 }, (_, seed) =>
  samplePack({ seed, chunkCount: PACK_CHUNKS, chunkBytes: () => CHUNK, dedupScope: seed < 4 ? publicScope : PROJECT }),
);
const sampleOf = (pack: PackId | number) =>
  library.find(({ descriptor }, seed) => descriptor.id === pack || seed === pack) as (typeof library)[number];
export const packId = (seed: number): PackId => sampleOf(seed).descriptor.id;

const manifests = new Map<string, Manifest>();

/** Builds a signed image from the complete packs with these seeds. */
export async function imageOf(name: string, seeds: readonly number[], signer = seederKey): Promise<FoundManifest> {
  const owner = seeds.some((seed) => seed >= 4) ? PROJECT : publicScope;
  const builder = createManifestBuilder({ dedupScope: owner, chunker: fixed64k });
  for (const { descriptor } of seeds.map(sampleOf)) {
    for (let chunk = 0; chunk < PACK_CHUNKS; chunk += 1) builder.addChunk(descriptor.id, chunk, CHUNK);
    if (descriptor.secret) builder.addSecret(descriptor.id, descriptor.secret);
  }
  const hash = { algorithm: 'sha256', value: digestHex(Buffer.from(name)) } as const;
  const manifest = builder.build(name.startsWith('raw-image:') ? {} : { hash });
  manifests.set(manifest.id, manifest);
  const fields = {
    ref: imageRef(name),
    dedupScope: owner,
    imageBytes: manifest.imageBytes,
    hash,
    manifest: manifest.id,
  };
  return { record: await signImageRecord({ ...fields, publishedAtMs: 0 }, signer), manifest };
}

/** Builds the signed raw image of an image from the complete packs with these seeds. */
export async function rawImageOf({ record }: FoundManifest, seeds: readonly number[]): Promise<FoundManifest> {
  const ref = rawImageRef(record.ref);
  const { manifest } = await imageOf(ref, seeds);
  const fields = {
    ref,
    dedupScope: record.dedupScope,
    imageBytes: record.imageBytes,
    hash: record.hash,
    publishedAtMs: 0,
  };
  return { record: await signImageRecord({ ...fields, manifest: manifest.id }, seederKey), manifest };
}

/** Turns a signed image into a snapshot that borrows every pack that it shares with `base`. */
export async function borrowing({ record, manifest: own }: FoundManifest, base: FoundManifest): Promise<FoundManifest> {
  const key = { ...(imageKeyOf(asImage(base.record)) as ImageKey), dedupScope: PROJECT, secret: new Uint8Array(32) };
  const packs = new Set(ownPacksOf(own)).intersection(new Set(base.manifest.packs));
  const manifest = decodeManifest(encodeManifest({ ...own, privateBase: { key, packs } }));
  manifests.set(manifest.id, manifest);
  return { record: await signImageRecord({ ...record, manifest: manifest.id }, seederKey), manifest };
}

export function wanted(owner: PinOwner, { record }: { readonly record: ImageRecord }, lifeMs = DAY_MS): WantedPin {
  return { owner, record, lifeMs };
}

export async function writeChunks(cache: PackCache, pack: PackId | number, chunks: Iterable<number>): Promise<void> {
  const sample = sampleOf(pack);
  await cache.addPack(sample.descriptor);
  const { chunksPerPiece } = sample.descriptor;
  for (const chunk of chunks)
    await cache.writePiece(sample.piece(Math.floor(chunk / chunksPerPiece), 1 << (chunk % chunksPerPiece)));
}

function isValid(record: ImageRecord): boolean {
  try {
    verifyImageRecord(record);
    return Buffer.compare(record.publisher, seederKey.publicKey) === 0;
  } catch {
    return false;
  }
}

/** A subset of `ShelvedReplicasDeps` for a seeder that never replicates from the Glance store. */
export const WITHOUT_STORE = {
  snapshots: () => [],
  swarm: { seedersFor: () => [], askSeeder: () => Promise.reject(new Error('there is no seeder')) },
  reportRefusal() {},
  noteShelvedOn() {},
  adopt() {},
  isMakingRawImage: () => false,
  recentMs: 30 * DAY_MS,
  pinnedFraction: 0.8,
  secretOf: (image: string) => image,
};

/** Returns a seeder's listing entry for a signed snapshot. */
export function listedOf({ record }: FoundManifest): GlanceSnapshot {
  return { ...record, name: `${record.ref}-shelved`, stage: 'seeded', seeded: { atMs: -Infinity } };
}

export type World = ReturnType<typeof createWorld>;
export type Host = Awaited<ReturnType<World['add']>>;

/** Creates an empty test cluster. Hosts whose names start with `seeder` are trusted seeders. */
export function createWorld() {
  const clock = createVirtualClock();
  const handlers = new Map<string, CallHandler>();
  const caches = new Map<PeerId, PackCache>();
  const members = new Map<PeerId, Member>();
  const tombstones = new Set<string>();
  /** The group of each host. A host without an entry is in the default group, and undefined means awaiting approval. */
  const groups = new Map<string, string | undefined>();
  /** The raw images that hosts can find, and the state that every seeder reports for a snapshot. */
  const signing = {
    rawImages: [] as ImageRecord[],
    answer: (_kind: SignRequest['kind']): SignAnswer['state'] => 'gone',
  };
  const expelled = new Set<string>();
  const isExpelled = (host: string): boolean => expelled.has(host);
  const lastGroupOf = (host: string) => (groups.has(host) ? groups.get(host) : DEFAULT_GROUP);
  const hostList: HostGroups = {
    lastGroupOf,
    groupOf: (host) => (isExpelled(host) ? undefined : lastGroupOf(host)),
    allGroups: () => new Set([...groups.values()].flatMap((group) => group ?? [])),
  };

  const served = createServedProjects({ hostList, singleGroup: () => undefined, recentMs: 30 * DAY_MS, onChange() {} });

  async function add(name: string, options: { zone?: string; address?: string } & Partial<PinsDeps> = {}) {
    const peer = name as PeerId;
    const isSeeder = name.startsWith('seeder');
    const cache = createMemoryPackCache();
    const catalog = createMemoryImageCatalog();
    const state = {
      maxPinnedBytes: Infinity,
      maxWithBasesBytes: Infinity,
      freeBytes: Infinity,
      isDraining: false,
      /** A hook that runs before a download caches chunks. */
      beforeFetch: async (_signal: AbortSignal | undefined): Promise<void> => {},
      /** Whether only Glance has the chunks. */
      isSourceLost: false,
      noSourceReports: 0,
      cachedChunks: 0,
      outlived: [] as readonly string[],
    };
    const fetchChunks = async (pack: PackId, chunks: ChunkSet) => {
      const count = [...chunksOf(chunks)].length;
      await writeChunks(cache, pack, chunksOf(chunks));
      state.cachedChunks += count;
    };
    const swarm: PinsDeps['swarm'] = {
      findRecords: async (ref) => signing.rawImages.filter((rawImage) => rawImage.ref === ref),
      seedersFor: () => peersOf('seeder'),
      askSeeder: async (_, { kind }) => ({ state: signing.answer(kind), reason: '', workedBytes: 0 }),
      findManifest: async (id) => manifests.get(id),
      findDescriptor: async (pack) => sampleOf(pack).descriptor,
      reportNoSource(_, options) {
        if (!options?.isPrefetch) throw new Error('a pin must mark its no-source report as a prefetch');
        state.noSourceReports += 1;
      },
      async fetch(wants, options) {
        await state.beforeFetch(options?.signal);
        if (state.isSourceLost) {
          options?.onNoSource?.();
          throw new SwarmError('SWARM_NO_SOURCE', 'no host has the chunks');
        }
        for (const { pack, chunks } of wants) await fetchChunks(pack, chunks);
        const sums = { wantedBytes: 0, fetchedBytes: 0, wireBytes: 0, badChunks: 0, durationMs: 0 };
        return { ...sums, bytesBySource: NO_BYTES, wireBytesBySource: NO_BYTES };
      },
    };
    const network: PinsDeps['network'] = {
      peerId: peer,
      dial: async () => {},
      async call(to, _, bytes, { signal = new AbortController().signal }) {
        const handler = handlers.get(to);
        if (!handler || !handlers.has(peer)) throw new SwarmError('SWARM_UNREACHABLE', `cannot reach ${to}`);
        return await handler({ peer, bytes, signal });
      },
      handle(_name, _limits, handler) {
        handlers.set(peer, handler);
        return () => {};
      },
    };
    const deps: PinsDeps = {
      cache,
      catalog,
      swarm,
      network,
      trust,
      clock,
      isSeeder,
      random: createSeededRandom(1),
      logger: silentLogger,
      findMember: (other) => members.get(other),
      trustsPeer: (other) => other === peer || other.startsWith('seeder'),
      hostList,
      isExpelled,
      async deleteImage(image) {
        for (const ref of [image, rawImageRef(image)]) await removeImage({ cache, catalog }, ref);
      },
      openBaseFile: async () => undefined,
      recordKey: async () => {},
      isSigned: isValid,
      hasTombstone: ({ ref }) => tombstones.has(ref),
      isDraining: () => state.isDraining,
      readSpace: async () => state,
      downloads: createDownloadTable({ clock }),
      restored: () => [],
      hasLostRecords: () => false,
      onOutlived: (pins) => void (state.outlived = pins.map(({ requester }) => requester)),
      ...options,
    };
    const unknown = { host: name, version: '', addresses: [], dataAddresses: [] };
    const place = { zone: options.zone ?? 'a', seenAt: options.address ?? '127.0.0.1' };
    let lifecycle = createLifecycle();
    const open = () => {
      lifecycle = createLifecycle();
      members.set(peer, { peer, role: isSeeder ? 'seeder' : 'node', ...place, ...unknown });
      return openPins(deps, lifecycle);
    };
    let opened = await open();
    caches.set(peer, cache);
    onTestFinished(() => lifecycle.close());
    const leave = (): void => {
      handlers.delete(peer);
      members.delete(peer);
    };
    return {
      peer,
      deps,
      cache,
      catalog,
      state,
      hostList,
      served,
      isExpelled,
      clock,
      logger: silentLogger,
      pins: () => opened.pins,
      requestPins: ((...request) => opened.requestPins(...request)) as typeof opened.requestPins,
      /** Sends a pin request, and advances the clock until the response arrives. */
      async request(to: { readonly peer: PeerId }, request: Parameters<typeof opened.requestPins>[1]) {
        return (await run(opened.requestPins(to.peer, { waitMs: 3000, ...request }, {}))).pins;
      },
      async stop(): Promise<void> {
        leave();
        await run(lifecycle.close());
      },
      async start(): Promise<void> {
        opened = await run(open());
      },
      /** Caches an entire image, as a download would. */
      async download(image: FoundManifest): Promise<void> {
        await addToCatalog({ catalog }, image, {});
        for (const pack of image.manifest.packs) await writeChunks(cache, pack, Array(PACK_CHUNKS).keys());
      },
      async delete({ record }: FoundManifest): Promise<void> {
        await run(opened.pins.endWith([record], { isWholeImage: true }));
        await removeImage({ cache, catalog }, record.ref);
      },
      has: ({ manifest }: FoundManifest): boolean => manifest.packs.every((pack) => isWhole(cache, pack)),
      /** Returns the cached chunks of each pack, keyed by the pack's seed. */
      content: (): Record<number, number[]> => contentOf(cache),
    };
  }

  /** Advances the clock until `work` settles. */
  async function run<T>(work: Promise<T>, stepMs = 100): Promise<T> {
    let hasEnded = false;
    void Promise.allSettled([work]).then(() => (hasEnded = true));
    await clock.advance(0);
    for (let step = 0; step < 100_000; step += 1) {
      if (hasEnded) return await work;
      await clock.advance(stepMs);
    }
    throw new Error('the work did not finish');
  }

  /** Fakes the tracker's report of which host holds which chunks. Each pack is a single segment. */
  const holdings = async (packs: readonly { readonly pack: PackId }[]) => {
    const wholeOf = (cache: PackCache) =>
      new Map(packs.flatMap(({ pack }) => (isWhole(cache, pack) ? [[pack, cache.present(pack) as ChunkSet]] : [])));
    return new Map(
      [...members.keys()].map((peer) => [peer, { whole: wholeOf(caches.get(peer) as PackCache), partial: [] }]),
    );
  };
  const peersOf = (role: string): PeerId[] =>
    [...members.values()].flatMap((one) => (one.role === role ? one.peer : []));
  const replicaHosts = () =>
    peersOf('node').map((peer) => ({
      peer,
      zone: members.get(peer)?.zone ?? '',
      group: hostList.groupOf(peer),
      session: members.get(peer),
    }));
  return { clock, add, run, members, groups, expelled, replicaHosts, peersOf, tombstones, holdings, handlers, signing };
}

function isWhole(cache: PackCache, pack: PackId): boolean {
  const present = cache.present(pack);
  return present !== undefined && [...chunksOf(present)].length === PACK_CHUNKS;
}

function contentOf(cache: PackCache): Record<number, number[]> {
  const content: Record<number, number[]> = {};
  for (const [seed, { descriptor }] of library.entries()) {
    const chunks = [...chunksOf(cache.present(descriptor.id) ?? { chunkCount: 0, bits: new Uint8Array() })];
    if (chunks.length > 0) content[seed] = chunks;
  }
  return content;
}

/** Simulates a download that hangs until it is aborted. */
export function hang(signal: AbortSignal | undefined): Promise<void> {
  return new Promise((_, reject) => signal?.addEventListener('abort', () => reject(signal.reason as Error)));
}
