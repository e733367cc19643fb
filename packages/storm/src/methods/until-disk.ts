import { existsSync } from 'node:fs';
import { link, mkdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { instanceOf, NovaCompute, openLikeNova, placeOf, runToEnd, type ImageTransfer } from '@quarry/rig';
import type { StormUnshelve } from '@quarry/scenario';
import type { MethodRun, DownloadMethod, RunContext } from '../download-method.ts';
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
      const { storm, images, directory, signal } = context;
      const downloads = downloadsOf(context);
      const instancesOf = (host: number): string => join(directory, `i${host}`);
      for (const host of storm.hosts.keys()) await mkdir(join(instancesOf(host), '_base'), { recursive: true });
      const methodRun = await method.prepare({ ...context, storm: { ...storm, unshelves: downloads }, instancesOf });
      const nova = createNova({ ...context, instancesOf }, methodRun, downloads);
      const baseImages = new Set(images.files.flatMap(({ baseImage }) => baseImage ?? []));
      for (const host of storm.hosts.keys())
        for (const image of baseImages)
          if (hasRuns(storm, host, storm.images[image]?.runs ?? [])) await nova.addBaseFile(host, image);
      signal.throwIfAborted();
      return {
        ...methodRun,
        unshelve: nova.unshelve,
        async stats(options) {
          for (const count of nova.describe()) context.note(`${method.name} ${count}`);
          const stats = await methodRun.stats(options);
          const counts = method.name === 'quarry' ? nova.describe() : [];
          return { ...stats, explanation: [...(stats.explanation ?? []), ...counts] };
        },
      };
    },
  };
}

/** Nova on every host. */
interface Nova {
  /** Adds an image's raw file to `_base` without downloading it. */
  addBaseFile(host: number, image: number): Promise<void>;
  readonly unshelve: MethodRun['unshelve'];
  /** Reports how many downloads Quarry replaced with a prepared disk or base file. */
  describe(): readonly string[];
}

function createNova(
  { network, glance, images, directory, instancesOf }: RunContext & Required<Pick<RunContext, 'instancesOf'>>,
  methodRun: MethodRun,
  downloads: readonly StormUnshelve[],
): Nova {
  const hosts = new Map<number, NovaCompute>();
  const novaOn = (host: number): NovaCompute =>
    hosts.getOrInsertComputed(host, () => new NovaCompute(instancesOf(host), placeOf(network, host).prefix));
  const usedDisks = new Set<string>();
  const disks = { verb: 'prepared', noun: 'disks', all: 0, replaced: 0 };
  const bases = { verb: 'placed', noun: 'base files', all: 0, replaced: 0 };
  let count = 0;

  const transferTo =
    (host: number): ImageTransfer =>
    async (id, part, options) => {
      const image = images.files.findIndex((_, index) => glance.id(index) === id);
      const file = join(directory, `download-${(count += 1)}`);
      const wanted = downloads.find((each) => each.host === host && each.image === image) ?? { host, image, atMs: 0 };
      {
        using _opening = openLikeNova(part);
        await methodRun.unshelve(wanted, file, options);
      }
      const isReplaced = existsSync(part);
      if (!isReplaced) {
        // Nova syncs its download, and Quarry syncs the file that replaces one.
        await runToEnd(['sync', file], { ...options, prefix: placeOf(network, host).prefix });
        await rename(file, part);
      }
      const tally = images.files[image]?.baseImage === undefined ? bases : disks;
      tally.all += 1;
      tally.replaced += Number(isReplaced);
    };
  return {
    addBaseFile: (host, image) =>
      link(images.files[image]?.path ?? '', novaOn(host).baseFileOf(glance.requireId(image))),
    async unshelve({ host, image }, file, options) {
      const nova = novaOn(host);
      const { name = '', baseImage: base } = images.files[image] ?? {};
      const baseImage = base === undefined ? undefined : glance.requireId(base);
      // A snapshot belongs to one instance, so only its first unshelve on a host can get a prepared disk.
      const instance = instanceOf(name);
      const isOwner = baseImage !== undefined && !usedDisks.has(nova.diskOf(instance));
      usedDisks.add(nova.diskOf(instance));
      const disk = isOwner ? await nova.createDirectory(instance) : `${file}.disk`;
      await nova.spawn({ disk, image: glance.requireId(image), baseImage }, transferTo(host), options);
      await link(disk, file);
    },
    describe: () =>
      [disks, bases].flatMap(({ verb, noun, all, replaced }) =>
        all === 0 ? [] : [`${verb} ${replaced} of ${all} ${noun}`],
      ),
  };
}
