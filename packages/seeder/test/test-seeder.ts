import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ImageRef, Origin, PackCache, PackWant, PeerId, VerifiedPiece } from '@quarry/content';
import { createDownloadTable } from '@quarry/download/history';
import { createCompute } from '@quarry/image';
import { createDirectoryOrigin } from '@quarry/origin';
import { silentLogger, systemClock } from '@quarry/runtime';
import type { LogFields } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { readImage } from '../../image/test/support/read-image.ts';
import { createCacheBackedSwarm } from '../../image/test/support/cache-backed-swarm.ts';
import { createTestNode, type TestNode } from '../../image/test/support/test-node.ts';
import { createSigning } from '../src/signing/index.ts';
import type { SigningDeps } from '../src/signing/signing-port.ts';

/** A host that a seeder can reach. */
export interface Host extends TestNode {
  readonly peer: PeerId;
  /** The stage from which the host stops responding. */
  stallsAt?: 'manifest' | 'descriptor' | 'chunks';
  /** The host's transfer rate, measured on the seeder's clock. Default: transfers are instantaneous. */
  bytesPerSecond?: number;
}

export type TestSeeder = ReturnType<typeof createTestSeeder>;
type Settings = Partial<Pick<SigningDeps, 'cache' | 'catalog' | 'signer' | 'rawImageBuilder'>>;

const SECOND_MS = 1000;
/** A stalled host responds after this long, so that a seeder without a timeout fails the test instead of hanging it. */
const LONGEST_SILENCE_SECONDS = 600;

/**
 * Creates an in-memory seeder that calls fake hosts instead of using a network. Its virtual clock advances only while
 * it waits for a slow host.
 */
export function createTestSeeder(settings: Settings = {}) {
  const node = {
    ...createTestNode(),
    ...settings,
  };
  const { cache, catalog, clock } = node;
  const hosts: Host[] = [];
  const lines: { readonly message: string; readonly fields: LogFields | undefined }[] = [];
  const log = (message: string, fields?: LogFields): void => void lines.push({ message, fields });
  const traffic = { wants: [] as PackWant[], receivedBytes: 0 };
  const waitFor = async (host: Host | undefined, part: Host['stallsAt'], signal?: AbortSignal): Promise<void> => {
    for (let seconds = 0; host?.stallsAt === part && seconds < LONGEST_SILENCE_SECONDS; seconds += 1) {
      signal?.throwIfAborted();
      await clock.advance(SECOND_MS);
    }
  };
  const hostOf = (peer: PeerId): Host | undefined => hosts.find((host) => host.peer === peer);

  // Like the real swarm, this fake verifies only IDs, digests and a manifest's dedup scope.
  const swarm: SigningDeps['swarm'] = {
    ...createCacheBackedSwarm(cache, hosts),
    async requestManifest(peer, record, { signal }) {
      await waitFor(hostOf(peer), 'manifest', signal);
      const manifest = await hostOf(peer)?.catalog.findManifest(record.manifest);
      return manifest?.dedupScope === record.dedupScope ? manifest : undefined;
    },
    async requestDescriptor(peer, pack, { signal }) {
      await waitFor(hostOf(peer), 'descriptor', signal);
      return await hostOf(peer)?.cache.findPack(pack);
    },
    async fetch(wants, { signal, onBytes, onUncached } = {}) {
      traffic.wants.push(...wants);
      const receive = async (piece: VerifiedPiece): Promise<void> => {
        const host = hosts.find((one) => one.cache.present(piece.descriptor.id));
        await waitFor(host, 'chunks', signal);
        for (let leftBytes = piece.bytes.length; leftBytes > 0;) {
          signal?.throwIfAborted();
          const bytes = Math.min(leftBytes, host?.bytesPerSecond ?? Infinity);
          leftBytes -= bytes;
          traffic.receivedBytes += bytes;
          onBytes?.(bytes);
          if (host?.bytesPerSecond) await clock.advance((SECOND_MS * bytes) / host.bytesPerSecond);
        }
      };
      if (onUncached) {
        const pieces: VerifiedPiece[] = [];
        const report = await createCacheBackedSwarm(cache, hosts).fetch(wants, {
          onUncached: (one) => void pieces.push(one),
        });
        for (const piece of pieces) {
          await receive(piece);
          // Overwrite the buffer after use, because the real swarm reuses its memory too.
          const bytes = new Uint8Array(new SharedArrayBuffer(piece.bytes.length));
          bytes.set(piece.bytes);
          void Promise.resolve(onUncached({ ...piece, bytes })).then(() => bytes.fill(0xff));
        }
        return report;
      }
      const writePiece: PackCache['writePiece'] = (piece, options) =>
        receive(piece).then(() => cache.writePiece(piece, options));
      const pacing = new Proxy(cache, {
        get(_, name: keyof PackCache) {
          const member = name === 'writePiece' ? writePiece : cache[name];
          return typeof member === 'function' ? member.bind(cache) : member;
        },
      });
      return createCacheBackedSwarm(pacing, hosts).fetch(wants, { signal });
    },
  };
  const deps = {
    ...node,
    swarm,
    downloads: createDownloadTable({ clock }),
    logger: { ...silentLogger, info: log, warn: log, error: log },
    trust: { keys: [node.signer.publicKey] },
    compute: createCompute({ maxThreads: 0 }),
    hasPeers: async () => hosts.length > 0,
    originReads: new Set<never>(),
    metrics: { count() {}, set() {}, onScrape() {} },
  };
  const manifestOf = async (ref: ImageRef) => {
    const [record] = await catalog.findRecords(ref);
    const manifest = record && (await catalog.findManifest(record.manifest));
    if (!manifest) throw new Error(`the seeder has not signed ${ref}`);
    return manifest;
  };
  return {
    ...deps,
    signing: createSigning(deps),
    traffic,
    hosts,
    /** Returns the fields of every log entry with this message. */
    logged: (message: string) => lines.filter((line) => line.message === message).map(({ fields }) => fields),
    addHost: (parts: Partial<Omit<Host, 'peer'>> = {}): Host => {
      const host = { ...createTestNode(), ...parts, peer: `host-${hosts.length}` as PeerId };
      hosts.push(host);
      return host;
    },
    manifestOf,
    /** Reads the content of a signed image from the cache. */
    read: async (ref: ImageRef): Promise<Buffer> => readImage(deps, await manifestOf(ref)),
  };
}

export type DiskSeeder = Awaited<ReturnType<typeof openDiskSeeder>>;

/** Opens a seeder with an on-disk cache, whose origin serves the files in `directory`. */
export async function openDiskSeeder(settings: Settings) {
  const root = await mkdtemp(join(tmpdir(), 'quarry-seeder-'));
  const directory = join(root, 'images');
  await mkdir(directory);
  const base = { clock: systemClock, logger: silentLogger };
  const disk = await createDiskCache(base, { directory: join(root, 'cache'), keepsDescriptors: true });
  const files = createDirectoryOrigin(base, { directory });
  const originUse = { readBytes: 0 };
  const origin: Origin = {
    ...files,
    async *open(image, options) {
      for await (const bytes of files.open(image, options)) {
        originUse.readBytes += bytes.length;
        yield bytes;
      }
    },
  };
  return {
    ...createTestSeeder({ ...settings, cache: disk.packs, catalog: disk.images }),
    directory,
    origin,
    originUse,
    close: async (): Promise<void> => {
      await Promise.all([files.close(), disk.close()]);
      await rm(root, { recursive: true });
    },
  };
}
