// The jobs of the gateway benchmark, each with the standard tools that do the same work.
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { runToEnd, usageOfThreads, type RunningProcess } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import type { Sample } from '../bench.ts';
import { checkSame, warm, warmAll, warmPages, writeRandomDisk } from '../files.ts';
import { runTimed } from '../run-timed.ts';
import { createImage, CURL, deleteImage, fileUrl, upload, type Site } from './servers.ts';

export interface Job {
  readonly ours: string;
  readonly theirs: string;
  readonly runOurs: (site: Site) => Promise<Sample>;
  readonly runTheirs: (site: Site) => Promise<Sample>;
}

const GET = `${CURL.join(' ')} -o /dev/null -w '%{time_starttransfer}' "$@"`;
/** The gateway forwards a request with this header to Glance. */
const passed = ({ options }: Site): string[] => ['-H', `Content-Range: bytes 0-${options.sizeBytes - 1}/*`];

const fromGlance = {
  theirs: 'curl from Glance',
  runTheirs: (site: Site): Promise<Sample> => download(site, [fileUrl(site.glance.url, site.imageId)]),
};

export const jobs = {
  miss: {
    ours: 'uncached download',
    runOurs: (site) => withNewImage(site, (id) => download(site, [fileUrl(site.node.url, id)], site.node)),
    ...fromGlance,
  },
  passthrough: {
    ours: 'passthrough',
    runOurs: (site) => download(site, [...passed(site), fileUrl(site.node.url, site.imageId)], site.node),
    ...fromGlance,
  },
  download: {
    ours: 'cached download',
    runOurs: (site) => download(site, [fileUrl(site.node.url, site.imageId)], site.node),
    theirs: 'curl from nginx, then b3sum',
    async runTheirs(site) {
      await warm(site.image, site.options.signal);
      return await timed(site, `${CURL.join(' ')} -o /dev/null "$1" && b3sum "$2" >/dev/null`, [
        `${site.nginx.url}/image.raw`,
        site.image,
      ]);
    },
  },
  fetch: {
    ours: 'cached quarry fetch',
    runOurs: (site) =>
      toFile(site, (file) =>
        timed(site, '"$@" >/dev/null', site.quarry('node', 'fetch', site.imageId, file), site.node),
      ),
    theirs: 'cp and sync',
    runTheirs: (site) => toFile(site, (file) => timed(site, 'cp "$1" "$2" && sync "$2"', [site.image, file])),
  },
  prefetch: {
    ours: 'prefetch to one host',
    async runOurs(site) {
      // The host would copy the chunks of `site.image` from its own cache.
      const image = join(site.root, 'other.raw');
      await writeRandomDisk(image, site.options.sizeBytes, site.options.signal);
      return await withNewImage({ ...site, image }, async (id) => {
        await rm(image);
        return await timed(site, '"$@" >/dev/null', site.quarry('seeder', 'prefetch', id, '--all-zones'), site.seeder);
      });
    },
    theirs: 'curl, SHA-512 and sync',
    runTheirs(site) {
      const work = `${CURL.join(' ')} -o "$2" "$1" && openssl dgst -sha512 "$2" >/dev/null && sync "$2"`;
      return toFile(site, (file) => timed(site, work, [fileUrl(site.glance.url, site.imageId), file]));
    },
  },
  upload: {
    ours: 'upload',
    runOurs: (site) => uploadTo(site, site.node.url, site.node),
    theirs: 'upload to Glance',
    runTheirs: (site) => uploadTo(site, site.glance.url, undefined),
  },
} as const satisfies Readonly<Record<string, Job>>;

/** The timed downloads discard their data, so this checks once that each way through the gateway delivers the image. */
export async function verifyDownloads(site: Site): Promise<void> {
  const check = (...args: readonly string[]): Promise<unknown> =>
    toFile(site, (file) => runToEnd([...CURL, '-o', file, ...args], site.options));
  await check(fileUrl(site.node.url, site.imageId));
  await check(...passed(site), fileUrl(site.node.url, site.imageId));
  await withNewImage(site, (id) => check(fileUrl(site.node.url, id)));
}

async function download(site: Site, args: readonly string[], daemon?: RunningProcess): Promise<Sample> {
  const { signal } = site.options;
  await warmAll(site.glance.imagesDir, signal);
  await warmAll(join(site.root, 'node', 'cache', 'packs'), signal);
  const sample = await timed(site, GET, args, daemon);
  return { ...sample, firstByteSeconds: Number(sample.output) };
}

/** Runs `work` with a private image that nothing has cached. */
async function withNewImage<T>(site: Site, work: (id: string) => Promise<T>): Promise<T> {
  const { signal } = site.options;
  const id = await upload(site.glance.url, site.image, signal);
  await warm(join(site.glance.imagesDir, id), signal);
  const result = await work(id);
  await deleteImage(site, id);
  return result;
}

/** Runs `work`, which must write the image to `file`. */
async function toFile<T>({ root, image, options }: Site, work: (file: string) => Promise<T>): Promise<T> {
  const file = join(root, 'received');
  await warmPages(image, options.directory, options.signal, join(root, 'node', 'cache', 'packs'));
  const result = await work(file);
  await checkSame(image, file, options.signal);
  await rm(file);
  return result;
}

/** Private images share no chunks, so each upload is new to the node. */
async function uploadTo(site: Site, url: string, daemon: RunningProcess | undefined): Promise<Sample> {
  const { image, glance, options } = site;
  await warmPages(image, options.directory, options.signal);
  const id = await createImage(url, options.signal);
  const put = `${CURL.join(' ')} -T - -H "Content-Type: application/octet-stream" "$2" < "$1"`;
  const sample = await timed(site, put, [image, fileUrl(url, id)], daemon);
  await checkSame(image, join(glance.imagesDir, id), options.signal);
  await deleteImage(site, id);
  return sample;
}

/** A daemon is considered idle once its CPU usage drops below this fraction of a core. */
const IDLE_SHARE = 0.1;
const IDLE_MS = 500;

/** Times a shell command, and also measures the CPU time that the daemon uses until it is idle again. */
async function timed(
  { options: { signal } }: Site,
  work: string,
  args: readonly string[],
  daemon?: RunningProcess,
): ReturnType<typeof runTimed> {
  if (!daemon) return await runTimed(work, args, { signal });
  const usage = async (): Promise<{ readonly all: number; readonly main: number }> => ({
    all: (await daemon.usage()).cpuSeconds,
    main: (await usageOfThreads(daemon.pid)).find(({ name }) => name === 'main')?.cpuSeconds ?? 0,
  });
  const before = await usage();
  const sample = await runTimed(work, args, { signal });
  for (let last = await usage(); ;) {
    await systemClock.sleep(IDLE_MS, { signal });
    const now = await usage();
    if (now.all - last.all < (IDLE_SHARE * IDLE_MS) / 1000)
      return { ...sample, senderCpuSeconds: now.all - before.all, mainThreadSeconds: now.main - before.main };
    last = now;
  }
}
