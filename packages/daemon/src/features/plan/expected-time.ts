/** Estimates how long a batch will take: by simulation if it finishes in time, else by a formula. */
import { chunksPerPieceFor, limits } from '@quarry/content';
import { isTimeout, within } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { boundOf } from '@quarry/scenario';
import type { Storm, StormHolding, StormHost, StormPack, StormRun } from '@quarry/scenario';
import type { PackRuns } from './api.ts';
import type { PlanInput, PlanLinks } from './batch.ts';
import type { PlanOptions } from './make-plan.ts';
import { bytesOfChunks, chunksOfRuns } from './pack-runs.ts';

/**
 * Converts the batch into a storm for the lower bound and the simulator. It contains the hosts that unshelve and those
 * that hold some of the chunks.
 *
 * A storm only has uncompressed chunks of 64 KiB. If the real chunks are smaller or compressed, the links are faster by
 * the same factor instead.
 */
export function planStorm({ facts, unshelves }: PlanInput, links: PlanLinks, options: PlanOptions): Storm {
  const unshelving = new Set(unshelves.map(({ host }) => host));
  const members = [...facts.members.keys()].filter((i) => {
    const member = facts.members[i];
    return unshelving.has(i) || (member?.role === 'node' && member.holds.length > 0);
  });
  const placeOf = new Map(members.map((member, place) => [member, place]));
  const zones = [...new Set(members.map((member) => facts.members[member]?.zone ?? ''))];
  const packs: StormPack[] = facts.packs.map(({ chunkCount }) => ({ chunks: chunkCount }));
  const images = facts.images.map((image) => ({
    name: image.image,
    runs: image.kind === 'known' ? image.chunks.flatMap(stormRuns) : runsOfWhole(image.imageBytes, packs),
  }));
  const speedUp = speedUpOf({ facts, unshelves });
  const rate = (bytesPerSecond: number): number => bytesPerSecond * speedUp;
  const host = (member: number): StormHost => ({
    name: facts.members[member]?.peer ?? '',
    zone: zones.indexOf(facts.members[member]?.zone ?? ''),
    upBytesPerSecond: rate(links.hosts[member]?.upBytesPerSecond ?? 0),
    downBytesPerSecond: rate(links.hosts[member]?.downBytesPerSecond ?? 0),
    diskWriteBytesPerSecond: Infinity,
  });
  const seeders = facts.members.filter(({ role }) => role === 'seeder').length;
  const { originBytesPerSecond, originReads } = facts.limits;
  const uplink = zones.length > 1 ? rate(links.zoneBytesPerSecond) : Infinity;
  return {
    name: 'plan',
    about: 'What is planned.',
    seed: 1,
    hosts: members.map(host),
    zones: zones.map((name) => ({ name, upBytesPerSecond: uplink, downBytesPerSecond: uplink })),
    origin: {
      bytesPerSecond: rate(links.originBytesPerSecond),
      seeders,
      isReadable: seeders === 0,
      readDelayMs: options.readDelayMs,
      budgetBytesPerSecond: rate(originBytesPerSecond ?? Infinity),
      budgetReads: originReads ?? Infinity,
    },
    control: { hopMs: options.hopMs, verifyMs: options.verifyMs, jitterMs: 0 },
    packs,
    images,
    unshelves: unshelves.map(({ image, host: member, atMs }) => ({ host: placeOf.get(member) ?? 0, image, atMs })),
    shelves: [],
    holdings: members.flatMap((member, place): StormHolding[] =>
      (facts.members[member]?.holds ?? []).flatMap(stormRuns).map((run) => ({ host: place, run })),
    ),
    faults: [],
    limitMs: Infinity,
  };
}

function stormRuns({ pack, runs }: PackRuns): StormRun[] {
  const list: StormRun[] = [];
  for (let i = 0; i + 1 < runs.length; i += 2)
    list.push({ pack, firstChunk: runs[i] ?? 0, chunkCount: runs[i + 1] ?? 0 });
  return list;
}

/** Makes up packs that no node holds, for an image with unknown chunks. */
function runsOfWhole(imageBytes: number, packs: StormPack[]): StormRun[] {
  const list: StormRun[] = [];
  for (let left = Math.ceil(imageBytes / limits.fixedChunkBytes); left > 0; left -= limits.maxChunksPerPack) {
    const chunks = Math.min(left, limits.maxChunksPerPack);
    list.push({ pack: packs.push({ chunks }) - 1, firstChunk: 0, chunkCount: chunks });
  }
  return list;
}

/** Uncompressed bytes per byte on the link. */
function speedUpOf({ facts, unshelves }: PlanInput): number {
  let chunks = 0;
  let bytes = 0;
  for (const image of new Set(unshelves.map((unshelve) => unshelve.image))) {
    const of = facts.images[image];
    if (of?.kind !== 'known') continue;
    bytes += bytesOfChunks(chunksOfRuns(of.chunks, facts.packs), facts.packs);
    for (const { runs } of of.chunks) for (let i = 1; i < runs.length; i += 2) chunks += runs[i] ?? 0;
  }
  return bytes === 0 ? 1 : (chunks * limits.fixedChunkBytes) / (bytes * facts.wireRatio);
}

interface ExpectedTime {
  readonly how: ExpectedBy;
  /** End of each unshelve in milliseconds after the start of the batch. Infinity: it never ends. */
  readonly endMs: readonly number[];
}

export type ExpectedBy =
  /** The simulator ran the decisions of the swarm, with every `parts`-th chunk. */
  | { readonly kind: 'simulated'; readonly parts: number }
  /** The lower bound, multiplied by a factor. */
  | { readonly kind: 'formula'; readonly factor: number };

/** The simulation stops when it takes this many times the lower bound. */
const TIMEOUT_BOUNDS = 20;
const TIMEOUT_MS = 60_000;

interface Simulating {
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
}

/**
 * @param imageBytes size of each image, as the client receives it
 * @param parts simulate every n-th chunk; if undefined, n is chosen so that the simulation finishes in time
 * @throws the signal's reason
 */
export async function expectedTime(
  storm: Storm,
  imageBytes: readonly number[],
  options: PlanOptions & Simulating & { readonly parts?: number | undefined },
): Promise<ExpectedTime> {
  const slow = withProcessors(withHeaders(storm, options.headerPart), options.transferBytesPerSecond);
  const bound = boundOf(slow);
  const atMs = (unshelve: number): number => storm.unshelves[unshelve]?.atMs ?? 0;
  /** Adds the time from the last received byte until the client has the image. */
  const delivered = (unshelve: number, fetchedMs: number): number => {
    const bytes = imageBytes[storm.unshelves[unshelve]?.image ?? 0] ?? 0;
    const fastestMs = options.startMs + (bytes / options.rebuildBytesPerSecond) * 1000;
    return Math.max(fetchedMs + options.startMs + options.endMs, atMs(unshelve) + fastestMs);
  };
  if (bound.boundMs === Infinity)
    return { how: { kind: 'formula', factor: 1 }, endMs: storm.unshelves.map(() => Infinity) };
  const parts = options.parts ?? partsFor(storm, options);
  const simulated = parts === undefined ? undefined : await simulatedMs(slow, parts, bound.boundMs, options);
  if (simulated && parts !== undefined)
    return { how: { kind: 'simulated', parts }, endMs: simulated.map((ms, unshelve) => delivered(unshelve, ms)) };
  const factor = factorFor(storm.hosts.length, options.factors);
  // An unshelve that shares nothing ends when its own links are done; the last one when all links are.
  const latestOwn = Math.max(1, ...bound.ownMs.map((ownMs, unshelve) => atMs(unshelve) + ownMs));
  const stretch = Math.max(1, bound.boundMs / latestOwn) * factor;
  const endMs = bound.ownMs.map((ownMs, unshelve) => delivered(unshelve, atMs(unshelve) + ownMs * stretch));
  return { how: { kind: 'formula', factor }, endMs };
}

/** Returns undefined if the simulation does not finish in time, or the batch never ends. */
async function simulatedMs(
  storm: Storm,
  parts: number,
  boundMs: number,
  { simulationMs, clock, signal }: Simulating & { readonly simulationMs: number },
): Promise<readonly number[] | undefined> {
  const { simulate } = await import('@quarry/simulator');
  const limitMs = boundMs * TIMEOUT_BOUNDS + TIMEOUT_MS;
  const last = Math.max(0, ...storm.unshelves.map(({ atMs }) => atMs));
  try {
    const scaled = { ...(parts === 1 ? storm : scaleStorm(storm, parts)), limitMs: limitMs + last };
    const { unshelves } = await within(clock, simulationMs, signal, (abortOptions) => simulate(scaled, abortOptions));
    return unshelves.map(({ endedMs, why }) => (why === undefined ? (endedMs ?? Infinity) : Infinity));
  } catch (error) {
    signal?.throwIfAborted();
    if (isTimeout(error)) return undefined;
    throw error;
  }
}

/**
 * Returns the smallest power of two that keeps the simulation short enough. Undefined: there are too many hosts, or the
 * images are too small.
 */
export function partsFor(
  storm: Storm,
  { maxHosts, maxPieces, leastPieces }: Pick<PlanOptions, 'maxHosts' | 'maxPieces' | 'leastPieces'>,
): number | undefined {
  if (storm.hosts.length > maxHosts) return undefined;
  for (let parts = 1; ; parts *= 2) {
    const pieces = piecesOf(storm, parts);
    if (parts > 1 && Math.max(0, ...pieces) < leastPieces) return undefined;
    if (pieces.reduce((sum, each) => sum + each, 0) <= maxPieces) return parts;
  }
}

/** Interpolates between two entries, and uses the nearest entry beyond the ends. */
export function factorFor(hosts: number, factors: PlanOptions['factors']): number {
  const above = factors.findIndex(([count]) => count >= hosts);
  const [high, low] = [factors[above], factors[above - 1]];
  if (!high) return factors.at(-1)?.[1] ?? 1;
  if (!low) return high[1];
  return low[1] + ((high[1] - low[1]) * (hosts - low[0])) / (high[0] - low[0]);
}

/**
 * Keeps every `parts`-th chunk and slows the links by the same factor. The storm takes as long as before but has fewer
 * pieces to simulate.
 * A run with fewer than `parts` chunks stays or is dropped depending on its position.
 */
function scaleStorm(storm: Storm, parts: number): Storm {
  const kept = (chunk: number): number => Math.ceil(chunk / parts);
  const run = ({ pack, firstChunk, chunkCount }: StormRun): StormRun => {
    const first = kept(firstChunk);
    return { pack, firstChunk: first, chunkCount: kept(firstChunk + chunkCount) - first };
  };
  const isLeft = ({ chunkCount }: StormRun): boolean => chunkCount > 0;
  const rate = (bytesPerSecond: number): number => bytesPerSecond / parts;
  return {
    ...storm,
    hosts: storm.hosts.map((host) => ({
      ...host,
      upBytesPerSecond: rate(host.upBytesPerSecond),
      downBytesPerSecond: rate(host.downBytesPerSecond),
      diskWriteBytesPerSecond: rate(host.diskWriteBytesPerSecond),
    })),
    zones: storm.zones.map((zone) => ({
      ...zone,
      upBytesPerSecond: rate(zone.upBytesPerSecond),
      downBytesPerSecond: rate(zone.downBytesPerSecond),
    })),
    origin: {
      ...storm.origin,
      bytesPerSecond: rate(storm.origin.bytesPerSecond),
      budgetBytesPerSecond: rate(storm.origin.budgetBytesPerSecond),
    },
    packs: storm.packs.map(({ chunks }) => ({ chunks: kept(chunks) })),
    images: storm.images.map(({ name, runs }) => ({ name, runs: runs.map(run).filter(isLeft) })),
    holdings: storm.holdings.map(({ host, run: held }) => ({ host, run: run(held) })).filter((one) => isLeft(one.run)),
  };
}

/** Slows the links by the part that headers take. Budgets do not count headers. */
export function withHeaders(storm: Storm, headerPart: number): Storm {
  const { packs, images, holdings } = storm;
  const { origin, ...slower } = scaleStorm(storm, 1 + headerPart);
  const { budgetBytesPerSecond } = storm.origin;
  return { ...slower, origin: { ...origin, budgetBytesPerSecond }, packs, images, holdings };
}

/** A daemon cannot fill a link that is faster than its transfer thread. */
function withProcessors({ hosts, origin, ...storm }: Storm, maxRate: number): Storm {
  const seedersRate = origin.seeders > 0 ? origin.seeders * maxRate : Infinity;
  return {
    ...storm,
    hosts: hosts.map((host) => ({
      ...host,
      upBytesPerSecond: Math.min(host.upBytesPerSecond, maxRate),
      downBytesPerSecond: Math.min(host.downBytesPerSecond, maxRate),
    })),
    origin: { ...origin, bytesPerSecond: Math.min(origin.bytesPerSecond, seedersRate) },
  };
}

/** Maximum number of pieces that each unshelve moves with every `parts`-th chunk. */
export function piecesOf({ images, unshelves, packs }: Storm, parts: number): readonly number[] {
  const ofImage = images.map(({ runs }) =>
    runs.reduce((sum, { pack, chunkCount }) => {
      const perPiece = chunksPerPieceFor(Math.max(1, Math.ceil((packs[pack]?.chunks ?? 1) / parts)));
      return sum + chunkCount / parts / perPiece;
    }, 0),
  );
  return unshelves.map(({ image }) => ofImage[image] ?? 0);
}
