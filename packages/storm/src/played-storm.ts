/**
 * What is really played: the storm of a scenario with the files that were made for it. The work of the hosts, the
 * bound, the unique bytes and the description all come from here.
 */
import { limits } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import { boundOf } from '@quarry/scenario';
import type { Bound, Storm, StormPack, StormRun, StormUnshelve } from '@quarry/scenario';
import { chunksOf } from './source-images.ts';
import type { SourceImage, SourceImages, LoadTestMode } from './source-images.ts';

interface Played extends Pick<LoadTestMode, 'until'> {
  readonly storm: Storm;
  readonly images: SourceImages;
}

const CHUNK = limits.fixedChunkBytes;

/** The same storm, in which each image has the chunks of its file. */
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
    const { runs, shelvedOn } = planned;
    const { count, baseImage, sizeBytes = 0 } = files[image] ?? {};
    if (count) {
      const own = addPacks(count.own, Math.min(count.compressedBytes, sizeBytes) / (count.own * CHUNK));
      images.push({ ...planned, runs: [...selectRuns(images[baseImage ?? -1]?.runs ?? [], count.shared), ...own] });
      if (shelvedOn !== undefined) holdings.push(...own.map((run) => ({ host: shelvedOn, run })));
      continue;
    }
    // The tables of a qcow2 file come first, and are nearly empty. A host that has the end of a snapshot has them too.
    const tables = addPacks(Math.ceil(sizeBytes / CHUNK) - chunksOf(runs), 0);
    images.push({ ...planned, runs: [...tables, ...runs] });
    for (const host of storm.hosts.keys())
      if (tables.length > 0 && hasRuns(storm, host, runs.slice(-1)))
        holdings.push(...tables.map((run) => ({ host, run })));
  }
  return { ...storm, packs, images, holdings };
}

/** The chunks with these ascending numbers. `whole` consists of whole packs. */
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

/** Whether a host has these chunks at the start. */
export function hasRuns({ holdings }: Storm, host: number, runs: readonly StormRun[]): boolean {
  const stored = holdings.flatMap((holding) => (holding.host === host ? [holding.run] : []));
  const endOf = ({ firstChunk, chunkCount }: StormRun): number => firstChunk + chunkCount;
  return runs.every((run) =>
    stored.some((each) => each.pack === run.pack && each.firstChunk <= run.firstChunk && endOf(each) >= endOf(run)),
  );
}

/**
 * The downloads of Nova. For a disk it also needs the base image of a snapshot, unless the host has all of it. Its
 * cache makes each download on a host only once.
 */
export function downloadsOf({ storm, images, until }: Played): readonly StormUnshelve[] {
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

/** The size of the downloads if compressed images were not compressed, divided by their size in Glance. */
export function plainShareOf(played: Played): number {
  let plainBytes = 0;
  let storedBytes = 0;
  for (const { image } of downloadsOf(played)) {
    const { rawPath, count, sizeBytes = 0 } = played.images.files[image] ?? {};
    plainBytes += rawPath !== undefined && count ? count.own * CHUNK : sizeBytes;
    storedBytes += sizeBytes;
  }
  return plainBytes / storedBytes;
}

/** The storm for the bound and the simulator: each image has all chunks that an unshelve of it needs. */
export function neededStorm({ storm, images, until }: Played): Storm {
  if (until !== 'disk') return storm;
  const needed = storm.images.map((planned, image) => {
    const baseImage = storm.images[images.files[image]?.baseImage ?? -1]?.runs ?? [];
    const own = planned.runs.filter(({ pack }) => !baseImage.some((run) => run.pack === pack));
    return { ...planned, runs: [...baseImage, ...own] };
  });
  return { ...storm, images: needed };
}

/** T* of a contestant. Only Quarry keeps the origin budget, and prefers a host that has the data to the origin. */
export function boundFor(played: Played, contestant: string): Bound {
  const storm = neededStorm(played);
  if (contestant === 'quarry') return boundOf(storm);
  const bound = boundOf({ ...storm, origin: { ...storm.origin, isReadable: true, budgetBytesPerSecond: Infinity } });
  const parts = { ...bound.parts, holderMs: 0 };
  return { ...bound, parts, boundMs: Math.max(...Object.values(parts)) };
}

const ENDS = {
  image: 'until the last byte of each image has arrived',
  file: 'until each image is in a file',
  disk: 'until the disk of each instance is ready',
} as const;

/** Describes the work, the files and the start, in one sentence each. */
export function describePlayed(played: Played): readonly string[] {
  const { storm, images, until = 'image' } = played;
  const used = new Set(storm.unshelves.map(({ image }) => image));
  const baseImages = downloadsOf(played).filter(({ image }) => !used.has(image)).length;
  const kinds = Map.groupBy(images.files, ({ rawPath, baseImage }) => {
    if (baseImage !== undefined) return 'snapshots (qcow2)';
    return rawPath === undefined ? 'raw images' : 'compressed qcow2 images';
  });
  const files = [...kinds].map(([kind, { length }]) => `${length} ${length === 1 ? kind.replace(/s\b/, '') : kind}`);
  const isCounted = images.files.some(({ count }) => count);
  const data = storm.content === 'ext4' ? 'ext4 file systems' : `${isCounted ? 'compressible' : 'random'} data`;
  const holders = new Set(storm.holdings.map(({ host }) => host)).size;
  const stored = formatBytes(CHUNK * chunksOf(storm.holdings.map(({ run }) => run)));
  return [
    `${storm.unshelves.length} unshelves of ${used.size === 1 ? 'one image' : `${used.size} different images`}, ${ENDS[until]}` +
      (baseImages > 0 ? `. For that, Nova also downloads a base image ${baseImages} times` : ''),
    `${files.join(' and ')} with ${data}, ${formatBytes(images.files.reduce((sum, file) => sum + file.sizeBytes, 0))} together`,
    `at the start ${holders === 0 ? 'the hosts have no image data' : `${holders} hosts have ${stored} of image data together`}` +
      describeSeeders(storm),
  ];
}

function describeSeeders({ origin, images }: Storm): string {
  if (origin.seeders === 0) return '';
  const unread = images.filter(({ isUnread }) => isUnread).length;
  if (unread > 0) return `, and no seeder of Quarry has read ${unread === 1 ? 'the image' : `${unread} images`}`;
  const shelved = images.filter(({ shelvedOn }) => shelvedOn !== undefined).length;
  if (shelved > 0) return `. With Quarry, they have shelved ${shelved} snapshots through their gateways`;
  return ', and the seeders of Quarry have read their images from Glance';
}
