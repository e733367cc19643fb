// A test host with a real cache, real files and the real socket. Other hosts are simulated by an in-memory cache.
import { mkdir, mkdtemp, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { chunksOf } from '@quarry/content';
import type { PackCache } from '@quarry/content';
import { removeImage } from '@quarry/image';
import { CodedError, createDirectoryOperations, createLifecycle, systemClock } from '@quarry/runtime';
import type { Clock, DirectoryOperations } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { connect } from '../../../image/test/support/fetch-node.ts';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import type { TestNode } from '../../../image/test/support/test-node.ts';
import { createDownloadTable } from '@quarry/download/history';
import type { RawImage } from '../../src/lazy/lazy-port.ts';
import { openLazyFiles } from '../../src/lazy/open-lazy-files.ts';
import { listenAt } from './listen-at.ts';
import { readLazy } from './read-lazy.ts';

export type LazyHost = Awaited<ReturnType<typeof createLazyHost>>;

export async function createLazyHost(seeder: TestNode) {
  const root = await mkdtemp(join(tmpdir(), 'quarry-lazy-'));
  const directory = join(root, 'quarry');
  await mkdir(directory);
  /** Conditions that tests can change, and counters that they check. */
  const world = {
    /** The seeder that the host trusts after its next start. */
    seeder,
    /** The raw image that the current seeder has signed for an image that a previous seeder published. */
    signed: undefined as RawImage | undefined,
    mayFill: false,
    isSeederOffline: false,
    /** No host has the chunks, so each fetch fails after five minutes of simulated time. */
    isSourceLost: false,
    skippedMs: 0,
    /** The value of `skippedMs` when the links were first abandoned. */
    abandonedAtMs: undefined as number | undefined,
    isCacheFailing: false,
    isWriterOffline: false,
    /** Simulates a `chmod` that revoked the daemon's write permission for the file. */
    isClosedToDaemon: false,
    /** Simulates QEMU owning the complete file, in which case Linux refuses to hard-link it. */
    refusesLinks: false,
    isKept: true,
    /** The manifests whose chunks the seeder has evicted. */
    evicted: new Set<string>(),
    /** The manifests that the host has asked the seeder to retain. */
    requested: new Set<string>(),
    isDraining: false,
    /** Whether a disk references the link of an idle owner (see `OpenOptions.idle`). */
    isLinkUsed: false,
    hasLink: true,
    linkChecks: 0,
    freeBytes: Infinity,
    /** Whether the current run of the daemon has started a background fill. */
    isFilling: false,
    references: 0,
    directChunks: 0,
    /** The manifests for which the host has reported that it found no source. */
    reported: new Set<string>(),
    /** The chunk indexes, within their packs, of each background fetch. */
    fetches: [] as number[][],
  };
  /** A clock with shortened sleeps. No test depends on their duration. */
  const clock: Clock = {
    ...systemClock,
    now: () => systemClock.now() + world.skippedMs,
    sleep: (ms, abortOptions) => systemClock.sleep(ms / 50, abortOptions),
  };
  const orFail =
    <Args extends unknown[], T>(call: (...args: Args) => Promise<T>) =>
    async (...args: Args): Promise<T> => {
      if (world.isCacheFailing) throw new Error('the disk fails');
      if (world.isClosedToDaemon) throw Object.assign(new Error('permission denied'), { code: 'EACCES' });
      return await call(...args);
    };
  const names = createDirectoryOperations();
  const directoryOperations: DirectoryOperations = {
    ...names,
    async link(path, newPath) {
      if (world.refusesLinks && path.endsWith('.raw')) throw Object.assign(new Error('refused'), { code: 'EPERM' });
      await names.link(path, newPath);
    },
  };
  const start = async () => {
    const lifecycle = createLifecycle();
    const node = { ...createTestNode(), clock };
    const disk = await createDiskCache(node, { directory: join(root, 'cache'), reserveBytes: 0 });
    lifecycle.onClose('the cache', () => disk.close());
    const { packs, images: catalog } = disk;
    const failing = { readChunks: orFail(packs.readChunks), writePiece: orFail(packs.writePiece) };
    const cache: PackCache = { ...packs, ...failing };
    const deps = { ...connect({ ...createTestNode(), cache, catalog }, [world.seeder], [world.seeder]), clock };
    const fetch: typeof deps.swarm.fetch = async (wants, options) => {
      const isBackground = options?.priority === 'background';
      const chunks = wants.flatMap((want) => [...chunksOf(want.chunks)]);
      if (world.isSourceLost) {
        world.skippedMs += 5 * 60_000;
        throw new CodedError('SWARM_NO_SOURCE', 'no host has the chunks');
      }
      world.isFilling ||= isBackground;
      while ((isBackground && !world.mayFill) || world.isSeederOffline) {
        if (world.mayFill || !isBackground) options?.onNoSource?.();
        await clock.sleep(100, options);
      }
      if (isBackground) world.fetches.push(chunks);
      else world.directChunks += chunks.length;
      return await deps.swarm.fetch(wants, options);
    };
    const reportNoSource: typeof deps.swarm.reportNoSource = ({ manifest }) => void world.reported.add(manifest);
    Object.assign(world, { references: 0, isFilling: false });
    const files = await openLazyFiles(
      {
        ...deps,
        swarm: { ...deps.swarm, fetch, reportNoSource },
        directoryOperations,
        host: {
          directories: [directory],
          listen: listenAt(join(root, 'lazy.sock')),
          findFreeBytes: async () => world.freeBytes,
          isDraining: () => world.isDraining,
        },
        images: {
          keep({ manifest: { id } }) {
            world.requested.add(id);
            world.references += 1;
            return {
              isKept: async () => world.isKept && !world.evicted.has(id),
              release: () => void (world.references -= 1),
            };
          },
          findSigned: async () => world.signed,
          hasTombstone: () => false,
          forget: ({ record }) => removeImage(deps, record.ref),
          nameOf: (image) => image,
        },
        downloads: createDownloadTable(deps),
        observer: { readWaited() {}, resumeFailed() {} },
      },
      lifecycle,
    );
    files.onComplete(directory, {
      async replaceLink({ label, path }) {
        if (world.isWriterOffline) throw new Error('the disk writer is not responding');
        await rename(path, join(root, label));
        return true;
      },
      async checkLink({ mayRemove }) {
        world.linkChecks += 1;
        if (!world.hasLink) return 'missing';
        if (world.isLinkUsed) return 'used';
        return mayRemove ? 'removed' : 'unused';
      },
      async abandonLink() {
        world.abandonedAtMs ??= world.skippedMs;
        return { path: join(root, 'fetched-again'), isUsed: world.isLinkUsed };
      },
      restoreAccess: async () => void (world.isClosedToDaemon = false),
      findInstances: async ({ label }) => [`instance of ${label}`],
    });
    files.start();
    return { files, cache, catalog, close: () => lifecycle.close() };
  };
  const host = {
    root,
    directory,
    world,
    daemon: await start(),
    read: (name: string, offset: number, length: number) => readLazy(join(root, 'lazy.sock'), { name, offset, length }),
    async restart({ isWiped = false, whileStopped = async (): Promise<void> => {} } = {}): Promise<void> {
      await host.daemon.close();
      await whileStopped();
      if (isWiped) await rm(join(root, 'cache'), { recursive: true });
      host.daemon = await start();
    },
    async [Symbol.asyncDispose](): Promise<void> {
      await host.daemon.close();
      await rm(root, { recursive: true, force: true });
    },
  };
  return host;
}
