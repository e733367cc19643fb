import { chunksPerSegment, limits } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type { CachedTable, ImagesTable, Scenario } from '../format/scenario.ts';
import { addPackRun, packSetsOf, runsOf } from '@quarry/content/bound';
import type { PackSets } from '@quarry/content/bound';
import type { StormHolding, StormImage, StormPack, StormRun } from '../storm.ts';
import { impossible, randomIndex, scenarioRandom } from './scales.ts';

/** The images generated from a scenario's [[images]] tables, and their packs. */
export interface ExpandedImages {
  readonly packs: readonly StormPack[];
  readonly images: readonly StormImage[];
  /** The image indexes of each set, keyed by set name. */
  readonly sets: ReadonlyMap<string, readonly number[]>;
}

const chunksPerMiB = 2 ** 20 / limits.fixedChunkBytes;

export function expandImages(
  scenario: Scenario,
  { hostCount, scale, seed }: { readonly hostCount: number; readonly scale: number; readonly seed: number },
): ExpandedImages {
  // The number of chunks that 1 MiB becomes after scaling. Random sizes and shared portions are multiples of this unit.
  const unit = Math.max(1, Math.round(chunksPerMiB * scale));
  const packs: StormPack[] = [];
  const images: StormImage[] = [];
  const sets = new Map<string, number[]>();
  for (const given of scenario.images) {
    const table = scaled(given, scale);
    const random = scenarioRandom(seed, `images ${table.name}`);
    const bases = sets.get(table.base ?? '') ?? [];
    const count = table.count === 'perHost' ? hostCount : table.count;
    // Rounding to whole chunks can multiply the size of a small image, so derive its file's size from the exact value.
    const fileSizeFactor = ((given.fileSize ?? given.size) * scale) / table.size;
    const members: number[] = [];
    for (let i = 0; i < count; i += 1) {
      const chunks = drawChunks(table, unit, random);
      const base = bases[randomIndex(bases.length, random)];
      const wanted = Math.round((chunks * (table.common ?? 0)) / unit) * unit;
      const common = firstChunks(images[base ?? -1]?.runs ?? [], Math.min(chunks, wanted));
      const own = newPacks(chunks - lengthOf(common), packs);
      members.push(images.length);
      const name = count === 1 ? table.name : `${table.name}-${i}`;
      images.push({
        name,
        runs: [...common, ...own],
        ...(fileSizeFactor !== 1 && { fileSizeFactor }),
        ...(base !== undefined && { base }),
        ...(table.state === 'unread' && { isUnread: true }),
      });
    }
    sets.set(table.name, members);
  }
  return { packs, images, sets };
}

export function lengthOf(runs: readonly StormRun[]): number {
  return runs.reduce((sum, run) => sum + run.chunkCount, 0);
}

function scaled(table: ImagesTable, scale: number): ImagesTable {
  const part = (chunks: number): number => Math.max(1, Math.round(chunks * scale));
  return { ...table, size: part(table.size), maxSize: table.maxSize === undefined ? undefined : part(table.maxSize) };
}

/**
 * Picks an image size in chunks. Random sizes are rounded to a multiple of `unit`, while a fixed size is used as is.
 */
function drawChunks(table: ImagesTable, unit: number, random: Random): number {
  const { size, maxSize } = table;
  if (maxSize === undefined || maxSize === size) return size;
  const drawn = size * (maxSize / size) ** random.next();
  return Math.min(maxSize, Math.max(size, Math.round(drawn / unit) * unit));
}

function firstChunks(runs: readonly StormRun[], count: number): StormRun[] {
  const out: StormRun[] = [];
  let rest = count;
  for (const run of runs) {
    if (rest === 0) break;
    const chunkCount = Math.min(rest, run.chunkCount);
    out.push({ ...run, chunkCount });
    rest -= chunkCount;
  }
  return out;
}

/** Appends packs for the chunks, filling each pack before starting the next, as a real ingest does. */
function newPacks(chunks: number, packs: StormPack[]): StormRun[] {
  const out: StormRun[] = [];
  for (let rest = chunks; rest > 0; rest -= limits.maxChunksPerPack) {
    const chunkCount = Math.min(rest, limits.maxChunksPerPack);
    out.push({ pack: packs.length, firstChunk: 0, chunkCount });
    packs.push({ chunks: chunkCount });
  }
  return out;
}

/** Computes the chunks that each host has cached at the start, as non-overlapping runs in ascending order. */
export function expandHoldings(
  scenario: Scenario,
  of: ExpandedImages,
  hostCount: number,
  seed: number,
): StormHolding[] {
  const stored: PackSets[] = Array.from({ length: hostCount }, () => new Map());
  for (const [i, table] of scenario.cached.entries()) {
    const random = scenarioRandom(seed, `cached ${i}`);
    for (const { run, hosts } of placements(scenario, table, of, hostCount, random)) {
      for (const host of hosts) addPackRun(stored[host] ?? new Map(), run, of.packs);
    }
  }
  // A replica host also keeps the chunks that the snapshot shares with its base image.
  for (const { runs, replicaHosts = [] } of of.images) {
    for (const host of replicaHosts) for (const run of runs) addPackRun(stored[host] ?? new Map(), run, of.packs);
  }
  return stored.flatMap((sets, host) => [...runsOf(sets)].map((run) => ({ host, run })));
}

interface Placement {
  readonly run: StormRun;
  readonly hosts: readonly number[];
}

function* placements(
  scenario: Scenario,
  table: CachedTable,
  of: ExpandedImages,
  hostCount: number,
  random: Random,
): Generator<Placement> {
  const members = of.sets.get(table.images) ?? [];
  const all = Array.from({ length: hostCount }, (_, host) => host);
  if (table.where === 'scattered' && table.replicas > hostCount) {
    const problem = `"${table.images}" requires ${table.replicas} cached replicas, but the scenario has only ${hostCount} hosts`;
    throw impossible(scenario, problem, { images: table.images, replicas: table.replicas, hosts: hostCount });
  }
  const draw = (): number[] => shuffled(all, random).slice(0, table.replicas);
  // Take the union of the images, so that data shared by several of them is placed only once.
  const union = packSetsOf(
    members.flatMap((image) => of.images[image]?.runs ?? []),
    of.packs,
  );
  for (const run of runsOf(union)) {
    if (table.where === 'everywhere') yield { run, hosts: all };
    else for (const segment of segmentsOf(run, of.packs)) yield { run: segment, hosts: draw() };
  }
}

function* segmentsOf(run: StormRun, packs: readonly StormPack[]): Generator<StormRun> {
  const perSegment = chunksPerSegment(packs[run.pack]?.chunks ?? 0);
  const end = run.firstChunk + run.chunkCount;
  for (let first = run.firstChunk; first < end;) {
    const next = Math.min(end, (Math.floor(first / perSegment) + 1) * perSegment);
    yield { pack: run.pack, firstChunk: first, chunkCount: next - first };
    first = next;
  }
}
