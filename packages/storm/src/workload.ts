/**
 * The workload that is actually run: a scenario together with the image files generated for it. The hosts' downloads,
 * the lower bound, the unique bytes and the description are all derived from this workload.
 */
import { limits } from '@quarry/content';
import { bytesOf, packSetsOf } from '@quarry/content/bound';
import { formatBytes } from '@quarry/runtime';
import { boundOf } from '@quarry/scenario';
import type { Bound, Storm, StormPack, StormRun, StormUnshelve } from '@quarry/scenario';
import { chunksOf } from './source-images.ts';
import type { SourceImage, SourceImages, LoadTestMode } from './source-images.ts';

interface Workload extends Pick<LoadTestMode, 'until'> {
  readonly storm: Storm;
  readonly images: SourceImages;
}

const CHUNK = limits.fixedChunkBytes;

/** Returns a copy of the scenario in which each image's chunks match its generated file. */
export function withFiles(storm: Storm, files: readonly SourceImage[]): Storm {
  const packs: StormPack[] = files.some(({ count }) => count) ? [] : [...storm.packs];
  const addPacks = (chunks: number, compressedShare: number): StormRun[] =>
    Array.from({ length: Math.ceil(chunks / limits.maxChunksPerPack) }, (_, index) => {
      const chunkCount = Math.min(limits.maxChunksPerPack, chunks - index * limits.maxChunksPerPack);
      return { pack: packs.push({ chunks: chunkCount, compressedShare }) - 1, firstChunk: 0, chunkCount };
    });
  const images: Storm['images'][number][] = [];
  const holdings = files.some(({ count }) => count) ? [] : [...storm.holdings];
  for (const [image, planned] of storm.images.entries()) {
    const { runs, replicaHosts = [] } = planned;
    const { count, baseImage, sizeBytes = 0 } = files[image] ?? {};
    if (count) {
      const own = addPacks(count.own, Math.min(count.compressedBytes, sizeBytes) / (count.own * CHUNK));
      const actual = [...selectRuns(images[baseImage ?? -1]?.runs ?? [], count.shared), ...own];
      images.push({ ...planned, runs: actual });
      for (const host of replicaHosts) holdings.push(...actual.map((run) => ({ host, run })));
      continue;
    }
    // Add chunks for the tables at the start of a qcow2 file, which are nearly empty. A host that holds the snapshot's
    // last chunks is assumed to hold the tables too.
    const tables = addPacks(Math.ceil(sizeBytes / CHUNK) - chunksOf(runs), 0);
    images.push({ ...planned, runs: [...tables, ...runs] });
    for (const host of storm.hosts.keys())
      if (tables.length > 0 && hasRuns(storm, host, runs.slice(-1)))
        holdings.push(...tables.map((run) => ({ host, run })));
  }
  return { ...storm, packs, images, holdings };
}

/** Returns the runs that cover the given ascending chunk indexes. `whole` must consist of complete packs. */
function selectRuns(whole: readonly StormRun[], numbers: readonly number[]): StormRun[] {
  const runs: StormRun[] = [];
  for (const number of numbers) {
    const pack = whole[Math.floor(number / limits.maxChunksPerPack)]?.pack ?? 0;
    const chunk = number % limits.maxChunksPerPack;
    const last = runs.at(-1);
    if (last?.pack === pack && last.firstChunk + last.chunkCount === chunk)
      runs[runs.length - 1] = { ...last, chunkCount: last.chunkCount + 1 };
    else runs.push({ pack, firstChunk: chunk, chunkCount: 1 });
  }
  return runs;
}

/** Whether a host holds these chunks when the storm starts. */
export function hasRuns({ holdings }: Storm, host: number, runs: readonly StormRun[]): boolean {
  const stored = holdings.flatMap((holding) => (holding.host === host ? [holding.run] : []));
  const endOf = ({ firstChunk, chunkCount }: StormRun): number => firstChunk + chunkCount;
  return runs.every((run) =>
    stored.some((each) => each.pack === run.pack && each.firstChunk <= run.firstChunk && endOf(each) >= endOf(run)),
  );
}

/**
 * Returns the downloads that Nova makes. With `--until disk`, Nova also downloads each snapshot's base image unless the
 * host already holds all of it. Because of Nova's image cache, a host then downloads each image only once.
 */
export function downloadsOf({ storm, images, until }: Workload): readonly StormUnshelve[] {
  if (until !== 'disk') return storm.unshelves;
  const downloads = storm.unshelves.flatMap((unshelve) => {
    const image = images.files[unshelve.image]?.baseImage;
    const isNeeded = image !== undefined && !hasRuns(storm, unshelve.host, storm.images[image]?.runs ?? []);
    return isNeeded ? [unshelve, { ...unshelve, image }] : [unshelve];
  });
  return [...Map.groupBy(downloads, ({ host, image }) => `${host} ${image}`).values()].flatMap((same) =>
    same.slice(0, 1),
  );
}

/** Returns the ratio of the downloads' uncompressed size to their size in Glance. */
export function plainShareOf(workload: Workload): number {
  let plainBytes = 0;
  let storedBytes = 0;
  for (const { image } of downloadsOf(workload)) {
    const { rawPath, count, sizeBytes = 0 } = workload.images.files[image] ?? {};
    plainBytes += rawPath !== undefined && count ? count.own * CHUNK : sizeBytes;
    storedBytes += sizeBytes;
  }
  return plainBytes / storedBytes;
}

/**
 * Returns the scenario used for the lower bound and the simulator, in which each image includes every chunk needed to
 * unshelve it.
 */
export function neededStorm({ storm, images, until }: Workload): Storm {
  if (until !== 'disk') return storm;
  const needed = storm.images.map((planned, image) => {
    const baseImage = storm.images[images.files[image]?.baseImage ?? -1]?.runs ?? [];
    const own = planned.runs.filter(({ pack }) => !baseImage.some((run) => run.pack === pack));
    return { ...planned, runs: [...baseImage, ...own] };
  });
  return { ...storm, images: needed };
}

/**
 * Returns T*, the lower bound on completion time, for a download method. Only Quarry's bound includes the origin rate
 * limit and the time to fetch data from the hosts that hold it, because the other methods read that data from the
 * origin.
 */
export function boundFor(workload: Workload, method: string): Bound {
  const storm = neededStorm(workload);
  if (method === 'quarry') return boundOf(storm);
  const bound = boundOf({ ...storm, origin: { ...storm.origin, isReadable: true, budgetBytesPerSecond: Infinity } });
  const parts = { ...bound.parts, holderMs: 0 };
  return { ...bound, parts, boundMs: Math.max(...Object.values(parts)) };
}

const ENDS = {
  image: 'timed until the last byte of each image arrives',
  file: 'timed until each image is written to a file',
  disk: "timed until each instance's disk is ready",
} as const;

/** Describes the unshelves, the image files and the initial cache state, in one line each. */
export function describeWorkload(workload: Workload): readonly string[] {
  const { storm, images, until = 'image' } = workload;
  const used = new Set(storm.unshelves.map(({ image }) => image));
  const baseImages = downloadsOf(workload).filter(({ image }) => !used.has(image)).length;
  const kinds = Map.groupBy(images.files, ({ rawPath, baseImage }) => {
    if (baseImage !== undefined) return 'snapshots (qcow2)';
    return rawPath === undefined ? 'raw images' : 'compressed qcow2 images';
  });
  const files = [...kinds].map(([kind, { length }]) => `${length} ${length === 1 ? kind.replace(/s\b/, '') : kind}`);
  const isCounted = images.files.some(({ count }) => count);
  const data = storm.content === 'ext4' ? 'ext4 file systems' : `${isCounted ? 'compressible' : 'random'} data`;
  const holders = new Set(storm.holdings.map(({ host }) => host)).size;
  // The runs of replicas on one host can overlap, because they include their base image.
  const ofHosts = Map.groupBy(storm.holdings, ({ host }) => host).values();
  const cachedBytes = ofHosts.map((held) =>
    bytesOf(
      packSetsOf(
        held.map(({ run }) => run),
        storm.packs,
      ),
    ),
  );
  const stored = formatBytes(cachedBytes.reduce((sum, bytes) => sum + bytes, 0));
  return [
    `${storm.unshelves.length} unshelves of ${used.size === 1 ? 'one image' : `${used.size} different images`}, ${ENDS[until]}` +
      (baseImages > 0 ? `. Nova also makes ${baseImages} base image downloads` : ''),
    `${files.join(' and ')} with ${data}, ${formatBytes(images.files.reduce((sum, file) => sum + file.sizeBytes, 0))} in total`,
    `initially, ${holders === 0 ? 'the hosts have no image data' : `${holders} hosts have ${stored} of image data in total`}` +
      describeSeeders(storm),
  ];
}

function describeSeeders({ origin, images }: Storm): string {
  if (origin.seeders === 0) return '';
  const unread = images.filter(({ isUnread }) => isUnread).length;
  if (unread > 0) return `, and no Quarry seeder has read ${unread === 1 ? 'the image' : `${unread} of the images`}`;
  const shelved = images.filter(({ replicaHosts }) => replicaHosts !== undefined).length;
  if (shelved > 0) return `. With Quarry, the hosts have shelved ${shelved} snapshots through their gateways`;
  return ", and Quarry's seeders have already read their images from Glance";
}
