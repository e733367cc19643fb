import { limits } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type {
  Storm,
  StormFault,
  StormHolding,
  StormHost,
  StormImage,
  StormOrigin,
  StormPack,
  StormRun,
  StormShelve,
  StormUnshelve,
  StormZone,
} from '@quarry/scenario';

/**
 * A scenario's time limit is the time of its last event, plus this value, plus `TIMEOUT_FACTOR` times its estimated
 * duration. Anything still running by then is considered hung.
 */
const LEAST_TIMEOUT_MS = 600_000; // twice the time for which a download retries a failing Glance
const TIMEOUT_FACTOR = 40;

/**
 * Generates a small scenario with random hosts, images and faults. The result depends only on the seed, so it is
 * identical on every machine. Most of its unshelves are required to finish (see `expectedToFinish`), because a run in
 * which none has to finish proves little.
 *
 * Any change to this function or to the functions that it calls changes the scenario for every seed, so recheck the
 * seeds in regressions.test.ts afterward.
 */
export function randomStorm(seed: number): Storm {
  const sampler = createSampler(createSeededRandom(seed));
  const zones = randomZones(sampler);
  const hosts = randomHosts(sampler, zones.length);
  const origin = randomOrigin(sampler, hosts);
  const packs: StormPack[] = [];
  const images = randomImages(sampler, packs);
  const estimateMs = estimate(hosts, origin, packs, images);
  const unshelves = randomUnshelves(sampler, hosts.length, images.length, estimateMs);
  const faultFree: Storm = {
    name: `chaos-${seed}`,
    about: 'Generated from a seed, to search for a sequence of events that exposes a bug.',
    seed,
    hosts,
    zones,
    origin,
    control: {
      hopMs: sampler.between(0.1, 5),
      verifyMs: sampler.between(0.1, 5),
      jitterMs: sampler.chance(0.5) ? sampler.between(0.1, 30) : 0,
    },
    packs,
    images,
    unshelves,
    shelves: randomShelves(sampler, hosts.length, images.length, estimateMs),
    holdings: randomHoldings(sampler, hosts.length, packs),
    faults: [],
    limitMs: Infinity,
  };
  const faults = randomFaults(sampler, faultFree, estimateMs);
  const times = [...unshelves, ...faultFree.shelves, ...faults].flatMap((event) =>
    'untilMs' in event ? [event.atMs, event.untilMs] : [event.atMs],
  );
  const lastMs = Math.max(...times.filter((ms) => ms < Infinity));
  const limitMs = lastMs + LEAST_TIMEOUT_MS + TIMEOUT_FACTOR * estimateMs;
  return { ...faultFree, images: withCacheMisses(sampler, faultFree), faults, limitMs };
}

/**
 * In half of the scenarios in which hosts can read from Glance, leaves most images unsigned, so that their downloads are
 * cache misses. Some become snapshots of the first image, for which a seeder decides differently.
 */
function withCacheMisses(sampler: Sampler, { images, origin }: Storm): readonly StormImage[] {
  if (!origin.isReadable || sampler.chance(0.5)) return images;
  return images.map((image, index) => {
    if (sampler.chance(0.25)) return image;
    return { ...image, isUnread: true, ...(index > 0 && sampler.chance(0.5) && { base: 0 }) };
  });
}

function randomZones(sampler: Sampler): StormZone[] {
  return Array.from({ length: sampler.of([1, 1, 2, 3]) }, (_, index) => {
    const rate = sampler.chance(0.5) ? Infinity : sampler.between(50e6, 2e9);
    return { name: `z${index}`, upBytesPerSecond: rate, downBytesPerSecond: rate };
  });
}

function randomHosts(sampler: Sampler, zones: number): StormHost[] {
  const usual = sampler.of([2.5e6, 12.5e6, 12.5e6, 125e6, 125e6, 1250e6]);
  return Array.from({ length: sampler.chance(0.1) ? sampler.integer(15, 30) : sampler.integer(4, 14) }, (_, index) => {
    const rate = sampler.chance(0.15) ? usual / 4 : usual;
    return {
      name: `h${index}`,
      zone: sampler.integer(0, zones - 1),
      upBytesPerSecond: sampler.chance(0.1) ? rate / 2 : rate,
      downBytesPerSecond: rate,
      diskWriteBytesPerSecond: sampler.chance(0.7) ? Infinity : rate * sampler.between(0.5, 4),
    };
  });
}

function randomOrigin(sampler: Sampler, hosts: readonly StormHost[]): StormOrigin {
  const bytesPerSecond = (hosts[0]?.downBytesPerSecond ?? 125e6) * sampler.of([0.5, 1, 1, 4]);
  const seeders = sampler.of([0, 1, 1, 1, 2]);
  return {
    bytesPerSecond,
    seeders,
    isReadable: sampler.chance(seeders === 0 ? 0.95 : 0.6),
    readDelayMs: sampler.between(2, 40),
    budgetBytesPerSecond: sampler.chance(0.6) ? Infinity : Math.max(3e6, bytesPerSecond * sampler.between(0.1, 0.8)),
    budgetReads: sampler.chance(0.5) ? Infinity : sampler.integer(1, 16),
  };
}

/**
 * Generates one to three images that share some packs, fully or in part, and also have unique chunks. Most are 2 to 30
 * MiB in size, and some are up to 500 MiB.
 */
function randomImages(sampler: Sampler, packs: StormPack[]): StormImage[] {
  const shared = Array.from({ length: sampler.integer(0, 2) }, () => {
    // Occasionally generate a large pack, which has larger segments.
    packs.push({
      chunks: sampler.chance(0.25) ? sampler.integer(512, limits.maxChunksPerPack) : sampler.integer(9, 192),
    });
    return packs.length - 1;
  });
  return Array.from({ length: sampler.integer(1, 3) }, (_, index) => {
    const runs: StormRun[] = [];
    for (const pack of shared) if (sampler.chance(0.8)) runs.push(randomRun(sampler, pack, packs[pack]?.chunks ?? 1));
    if (runs.length === 0 || sampler.chance(0.7)) {
      packs.push({ chunks: sampler.integer(runs.length === 0 ? 32 : 1, 192) });
      runs.push({ pack: packs.length - 1, firstChunk: 0, chunkCount: packs[packs.length - 1]?.chunks ?? 1 });
    }
    return { name: `vm${index}`, runs };
  });
}

function randomRun(sampler: Sampler, pack: number, chunks: number): StormRun {
  if (sampler.chance(0.6)) return { pack, firstChunk: 0, chunkCount: chunks };
  const firstChunk = sampler.integer(0, chunks - 1);
  return { pack, firstChunk, chunkCount: sampler.integer(1, chunks - firstChunk) };
}

/** Estimates the fault-free duration in milliseconds, so that faults can be scheduled within it. */
function estimate(
  hosts: readonly StormHost[],
  origin: StormOrigin,
  packs: readonly StormPack[],
  images: readonly StormImage[],
): number {
  const chunksOf = (run: { readonly chunkCount: number }): number => run.chunkCount;
  const largest = Math.max(...images.map(({ runs }) => runs.map(chunksOf).reduce((a, b) => a + b, 0)));
  const all = packs.reduce((sum, pack) => sum + pack.chunks, 0);
  const slowest = Math.min(...hosts.map((host) => Math.min(host.downBytesPerSecond, host.diskWriteBytesPerSecond)));
  const store = Math.min(origin.bytesPerSecond, origin.budgetBytesPerSecond);
  return 50 + 1000 * limits.fixedChunkBytes * Math.max(largest / slowest, all / store);
}

function randomUnshelves(sampler: Sampler, hosts: number, images: number, estimateMs: number): StormUnshelve[] {
  const spreadMs = sampler.chance(0.5) ? 0 : estimateMs * sampler.between(0.1, 3);
  const unshelves: StormUnshelve[] = [];
  for (let host = 0; host < hosts; host += 1) {
    if (host > 1 && sampler.chance(0.2)) continue;
    const first = sampler.integer(0, images - 1);
    const count = sampler.chance(0.2) ? Math.min(2, images) : 1;
    for (let i = 0; i < count; i += 1) {
      const lateMs = sampler.chance(0.05) ? sampler.between(1000, 90_000) : 0;
      unshelves.push({ host, image: (first + i) % images, atMs: sampler.integer(0, spreadMs) + lateMs });
    }
  }
  return unshelves.toSorted((a, b) => a.atMs - b.atMs);
}

function randomShelves(sampler: Sampler, hosts: number, images: number, estimateMs: number): StormShelve[] {
  const count = sampler.chance(0.7) ? 0 : sampler.integer(1, 2);
  return Array.from({ length: count }, () => ({
    host: sampler.integer(0, hosts - 1),
    image: sampler.integer(0, images - 1),
    atMs: sampler.integer(0, 2 * estimateMs),
  })).toSorted((a, b) => a.atMs - b.atMs);
}

function randomHoldings(sampler: Sampler, hosts: number, packs: readonly StormPack[]): StormHolding[] {
  const count = sampler.chance(0.6) ? 0 : sampler.integer(1, 4);
  return Array.from({ length: count }, () => {
    const pack = sampler.integer(0, packs.length - 1);
    return { host: sampler.integer(0, hosts - 1), run: randomRun(sampler, pack, packs[pack]?.chunks ?? 1) };
  });
}

/** Fault kinds to choose from. A kind is listed several times to make it more likely. */
const kinds = [
  'kill',
  'kill',
  'kill',
  'stall',
  'stall',
  'slowLink',
  'slowCpu',
  'malicious',
  'partition',
  'partition',
  'seedersLeave',
  'seedersLeave',
  'originFails',
] as const;

/**
 * Most faults end within this time, because hosts affected by a longer fault are not required to finish their
 * unshelves.
 */
const SHORT_MS = 15_000;

/**
 * Generates up to five faults, sorted by time, most of which occur while hosts are fetching. No host is killed twice
 * without a restart, and at most a quarter of the hosts are malicious. Seeders rarely leave if nodes cannot read from
 * the origin.
 */
export function randomFaults(sampler: Sampler, storm: Storm, estimateMs: number): StormFault[] {
  const faults: StormFault[] = [];
  const dead = new Set<number>();
  const maliciousHosts = new Set<number>();
  const hosts = storm.hosts.length;
  const host = (): number => sampler.integer(0, hosts - 1);
  const count = sampler.integer(0, 5);
  for (let i = 0; i < count; i += 1) {
    const atMs = sampler.chance(0.1) ? 0 : sampler.integer(1, estimateMs * sampler.of([0.5, 1, 2]));
    const forMs = sampler.between(20, SHORT_MS);
    const untilMs = sampler.chance(0.04) ? Infinity : atMs + forMs;
    const kind = sampler.of(kinds);
    switch (kind) {
      case 'kill': {
        const victim = host();
        if (dead.has(victim) || dead.size >= hosts / 2) break;
        dead.add(victim);
        faults.push({ kind, host: victim, atMs });
        if (sampler.chance(0.6))
          faults.push({ kind: 'restart', host: victim, atMs: atMs + forMs, tornChunks: sampler.of([0, 0, 1, 7, 40]) });
        break;
      }
      case 'stall':
        faults.push({ kind, host: host(), atMs, untilMs });
        break;
      case 'slowLink':
      case 'slowCpu':
        faults.push({ kind, host: host(), atMs, untilMs, factor: sampler.between(0.1, 0.7) });
        break;
      case 'malicious': {
        const maliciousHost = host();
        if (maliciousHosts.size + 1 > hosts / 4 || maliciousHosts.has(maliciousHost)) break;
        maliciousHosts.add(maliciousHost);
        faults.push({
          kind,
          host: maliciousHost,
          atMs,
          behavior: sampler.of(['badChunks', 'falseHaves', 'silent', 'slow']),
        });
        break;
      }
      case 'partition': {
        const some = storm.hosts.flatMap((_, index) => (sampler.chance(0.4) ? [index] : []));
        if (some.length > 0) faults.push({ kind, hosts: some, atMs, untilMs });
        break;
      }
      case 'seedersLeave':
        if (storm.origin.seeders === 0 || faults.some((fault) => fault.kind === kind)) break;
        if (!storm.origin.isReadable && sampler.chance(0.7)) break;
        faults.push({ kind, atMs, ...randomLeaving(sampler) });
        break;
      case 'originFails':
        if (storm.origin.isReadable)
          faults.push({ kind, atMs, untilMs, how: sampler.of(['errors', 'hangs', 'truncates']) });
        break;
    }
  }
  return faults.toSorted((a, b) => a.atMs - b.atMs);
}

/** Chooses between a graceful shutdown of the seeders and a crash of one or all of them. */
function randomLeaving(sampler: Sampler): { isOrderly: boolean; isSilent?: boolean; count?: number } {
  if (sampler.chance(0.3)) return { isOrderly: true };
  return { isOrderly: false, isSilent: sampler.chance(0.5), ...(sampler.chance(0.5) ? { count: 1 } : {}) };
}

/** Sampling helpers for generating random scenarios. */
export interface Sampler {
  /** Returns true with the given probability, from 0 to 1. */
  chance(probability: number): boolean;
  /** Returns a random integer from `least` to `most`, inclusive. */
  integer(least: number, most: number): number;
  /** Returns a random number from a log-uniform distribution. Both limits must be positive. */
  between(least: number, most: number): number;
  of<T>(choices: readonly [T, ...T[]]): T;
}

export function createSampler(random: Random): Sampler {
  const integer = (least: number, most: number): number => least + Math.floor(random.next() * (most - least + 1));
  return {
    chance: (probability) => random.next() < probability,
    integer,
    between: (least, most) => least * (most / least) ** random.next(),
    of: (choices) => choices[integer(0, choices.length - 1)] ?? choices[0],
  };
}
