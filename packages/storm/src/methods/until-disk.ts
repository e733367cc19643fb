import { existsSync } from 'node:fs';
import { link, mkdir, rename, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import {
  acceptDownload,
  acquireLock,
  basePathOf,
  daemonEnvironment,
  daemonFlags,
  makeDisk,
  openLikeNova,
  runToEnd,
  spawnWriter,
} from '@quarry/rig';
import { unlessAborted, type Abortable } from '@quarry/runtime';
import type { StormUnshelve } from '@quarry/scenario';
import type { MethodRun, DownloadMethod, RunContext, WatchedProcess } from '../download-method.ts';
import { instanceOf } from '../glance/nova-requests.ts';
import { placeOf } from '../network/test-network.ts';
import { downloadsOf, hasRuns } from '../workload.ts';

/**
 * Wraps a download method so that an unshelve ends only when the instance's disk is ready. That disk becomes the
 * unshelve's output file. Like Nova, each host downloads the snapshot, and then the base image unless it is already in
 * `_base`. Downloads are converted with qemu-img, except where Quarry has written the disk or base file itself
 * (docs/how-it-works.md).
 */
export function untilDisk(method: DownloadMethod): DownloadMethod {
  return {
    ...method,
    async prepare(context) {
      const { storm, network, images, signal } = context;
      const downloads = downloadsOf(context);
      const writers = createWriters(context);
      const baseImages = new Set(images.files.flatMap(({ baseImage }) => baseImage ?? []));
      for (const host of storm.hosts.keys())
        await mkdir(join(instancesPath(context, host), '_base'), { recursive: true });
      const inner = { ...context, storm: { ...storm, unshelves: downloads }, nodeFlags: writers.nodeFlags };
      const methodRun = await method.prepare(inner);
      const cache = createImageCache(context, methodRun, downloads);
      for (const host of storm.hosts.keys())
        for (const image of baseImages)
          if (hasRuns(storm, host, storm.images[image]?.runs ?? [])) await cache.add(host, image);
      signal.throwIfAborted();
      return {
        ...methodRun,
        processes: () => [...methodRun.processes(), ...writers.processes],
        async unshelve({ host, image }, file, options) {
          const running = { ...options, prefix: placeOf(network, host).prefix };
          const { base, disk = `${file}.disk` } = await cache.fetch(host, image, options);
          const baseImage = images.files[image]?.baseImage;
          const fetchBaseImage =
            baseImage === undefined ? undefined : async () => (await cache.fetch(host, baseImage, options)).base;
          await makeDisk({ base, disk, fetchBaseImage }, running);
          await link(disk, file);
        },
        async stats(options) {
          for (const count of cache.describe()) context.note(`${method.name} ${count}`);
          const stats = await methodRun.stats(options);
          const counts = writers.processes.length > 0 ? cache.describe() : [];
          return { ...stats, explanation: [...(stats.explanation ?? []), ...counts] };
        },
      };
    },
  };
}

function instancesPath({ directory }: RunContext, host: number): string {
  return join(directory, `i${host}`);
}

/** Emulates Nova's image cache (`_base`) on every host. */
interface ImageCache {
  /** Adds an image's raw file to the cache without downloading it. */
  add(host: number, image: number): Promise<void>;
  /**
   * Downloads an image unless it is already cached or being downloaded on the host. The call that downloads a snapshot
   * also returns the path of the instance's disk, which Quarry may have prepared.
   */
  fetch(host: number, image: number, options: Abortable): Promise<{ readonly base: string; readonly disk?: string }>;
  /** Reports how many downloads Quarry replaced with a prepared disk or base file. */
  describe(): readonly string[];
}

function createImageCache(context: RunContext, methodRun: MethodRun, downloads: readonly StormUnshelve[]): ImageCache {
  const { network, glance, images, clock } = context;
  const pathOf = (host: number, image: number): string =>
    basePathOf(instancesPath(context, host), glance.requireId(image));
  const known = new Map<string, Promise<unknown>>();
  const disks = { verb: 'prepared', noun: 'disks', all: 0, replaced: 0 };
  const bases = { verb: 'placed', noun: 'base files', all: 0, replaced: 0 };
  let count = 0;

  const download = async (host: number, image: number, options: Abortable): ReturnType<ImageCache['fetch']> => {
    const { name = '', baseImage, format } = images.files[image] ?? {};
    const base = pathOf(host, image);
    const file = join(context.directory, `download-${(count += 1)}`);
    const disk = baseImage === undefined ? undefined : join(instancesPath(context, host), instanceOf(name), 'disk');
    if (disk !== undefined) {
      await mkdir(dirname(disk), { recursive: true });
      await writeFile(`${disk}.info`, JSON.stringify({ [disk]: 'qcow2' }));
    }
    await using _lock = await acquireLock(base, { clock, ...options });
    if (existsSync(base)) return { base }; // written by Quarry while preparing a disk
    const wanted = downloads.find((each) => each.host === host && each.image === image) ?? { host, image, atMs: 0 };
    {
      using _opening = openLikeNova(`${base}.part`);
      await methodRun.unshelve(wanted, file, options);
    }
    const isReplaced = existsSync(`${base}.part`);
    const running = { ...options, prefix: placeOf(network, host).prefix };
    if (!isReplaced) {
      // Nova syncs its download, and Quarry syncs the file that replaces one.
      await runToEnd(['sync', file], running);
      await rename(file, `${base}.part`);
    }
    await acceptDownload(base, { isQcow2: format === 'qcow2' && !isReplaced }, running);
    const tally = disk === undefined ? bases : disks;
    tally.all += 1;
    tally.replaced += Number(isReplaced);
    return disk === undefined ? { base } : { base, disk };
  };
  return {
    async add(host, image) {
      await link(images.files[image]?.path ?? '', pathOf(host, image));
      known.set(pathOf(host, image), Promise.resolve());
    },
    async fetch(host, image, options) {
      const base = pathOf(host, image);
      const earlier = known.get(base);
      if (earlier) return await unlessAborted(earlier, options).then(() => ({ base }));
      const downloading = download(host, image, options);
      known.set(base, downloading);
      downloading.catch(() => known.delete(base));
      return await downloading;
    },
    describe: () =>
      [disks, bases].flatMap(({ verb, noun, all, replaced }) =>
        all === 0 ? [] : [`${verb} ${replaced} of ${all} ${noun}`],
      ),
  };
}

/** Starts each host's disk writer when the host's daemon first starts. */
function createWriters(context: RunContext): {
  readonly nodeFlags: NonNullable<RunContext['nodeFlags']>;
  readonly processes: readonly WatchedProcess[];
} {
  const { network, glance, directory, lifecycle, signal } = context;
  const processes: WatchedProcess[] = [];
  const flagsByHost = new Map<number, readonly string[]>();
  return {
    processes,
    nodeFlags: (host, script) =>
      flagsByHost.getOrInsertComputed(host, () => {
        const writer = spawnWriter(`the disk writer on host ${host}`, [process.execPath, ...daemonFlags, script], {
          socket: join(directory, `p${host}`),
          instances: instancesPath(context, host),
          novaUrl: `${glance.url}/v2.1`,
          signal,
          prefix: placeOf(network, host).prefix,
          env: { PATH: process.env.PATH, ...daemonEnvironment },
          logFile: join(directory, `writer-${host}.log`),
        });
        processes.push({ pid: writer.pid, host });
        lifecycle.onClose('a disk writer', () => writer.kill());
        return writer.nodeFlags;
      }),
  };
}
