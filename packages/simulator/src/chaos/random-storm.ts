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
 * The time limit after a scenario's last event is this value plus `TIMEOUT_FACTOR` times its estimated duration.
 * Anything still running by then is considered hung.
 */
const LEAST_TIMEOUT_MS = 300_000;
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
  const dice = createDice(createSeededRandom(seed));
  const zones = randomZones(dice);
  const hosts = randomHosts(dice, zones.length);
  const origin = randomOrigin(dice, hosts);
  const packs: StormPack[] = [];
  const images = randomImages(dice, packs);
  const estimateMs = estimate(hosts, origin, packs, images);
  const unshelves = randomUnshelves(dice, hosts.length, images.length, estimateMs);
  const calm: Storm = {
    name: `chaos-${seed}`,
    about: 'Generated from a seed, to search for a sequence of events that exposes a bug.',
    seed,
    hosts,
    zones,
    origin,
    control: {
      hopMs: dice.between(0.1, 5),
      verifyMs: dice.between(0.1, 5),
      jitterMs: dice.chance(0.5) ? dice.between(0.1, 30) : 0,
    },
    packs,
    images,
    unshelves,
    shelves: randomShelves(dice, hosts.length, images.length, estimateMs),
    holdings: randomHoldings(dice, hosts.length, packs),
    faults: [],
    limitMs: Infinity,
  };
  const faults = randomFaults(dice, calm, estimateMs);
  const times = [...unshelves, ...calm.shelves, ...faults].flatMap((event) =>
    'untilMs' in event ? [event.atMs, event.untilMs] : [event.atMs],
  );
  const lastMs = Math.max(...times.filter((ms) => ms < Infinity));
  return { ...calm, faults, limitMs: lastMs + LEAST_TIMEOUT_MS + TIMEOUT_FACTOR * estimateMs };
}

function randomZones(dice: Dice): StormZone[] {
  return Array.from({ length: dice.of([1, 1, 2, 3]) }, (_, index) => {
    const rate = dice.chance(0.5) ? Infinity : dice.between(50e6, 2e9);
    return { name: `z${index}`, upBytesPerSecond: rate, downBytesPerSecond: rate };
  });
}

function randomHosts(dice: Dice, zones: number): StormHost[] {
  const usual = dice.of([2.5e6, 12.5e6, 12.5e6, 125e6, 125e6, 1250e6]);
  return Array.from({ length: dice.chance(0.1) ? dice.whole(15, 30) : dice.whole(4, 14) }, (_, index) => {
    const rate = dice.chance(0.15) ? usual / 4 : usual;
    return {
      name: `h${index}`,
      zone: dice.whole(0, zones - 1),
      upBytesPerSecond: dice.chance(0.1) ? rate / 2 : rate,
      downBytesPerSecond: rate,
      diskWriteBytesPerSecond: dice.chance(0.7) ? Infinity : rate * dice.between(0.5, 4),
    };
  });
}

function randomOrigin(dice: Dice, hosts: readonly StormHost[]): StormOrigin {
  const bytesPerSecond = (hosts[0]?.downBytesPerSecond ?? 125e6) * dice.of([0.5, 1, 1, 4]);
  const seeders = dice.of([0, 1, 1, 1, 2]);
  return {
    bytesPerSecond,
    seeders,
    isReadable: dice.chance(seeders === 0 ? 0.95 : 0.6),
    readDelayMs: dice.between(2, 40),
    budgetBytesPerSecond: dice.chance(0.6) ? Infinity : Math.max(3e6, bytesPerSecond * dice.between(0.1, 0.8)),
    budgetReads: dice.chance(0.5) ? Infinity : dice.whole(1, 16),
  };
}

/**
 * Generates one to three images that share some packs, fully or in part, and also have unique chunks. Most are 2 to 30
 * MiB in size, and some are up to 500 MiB.
 */
function randomImages(dice: Dice, packs: StormPack[]): StormImage[] {
  const shared = Array.from({ length: dice.whole(0, 2) }, () => {
    // Occasionally generate a large pack, which has larger segments.
    packs.push({ chunks: dice.chance(0.25) ? dice.whole(512, limits.maxChunksPerPack) : dice.whole(9, 192) });
    return packs.length - 1;
  });
  return Array.from({ length: dice.whole(1, 3) }, (_, index) => {
    const runs: StormRun[] = [];
    for (const pack of shared) if (dice.chance(0.8)) runs.push(randomRun(dice, pack, packs[pack]?.chunks ?? 1));
    if (runs.length === 0 || dice.chance(0.7)) {
      packs.push({ chunks: dice.whole(runs.length === 0 ? 32 : 1, 192) });
      runs.push({ pack: packs.length - 1, firstChunk: 0, chunkCount: packs[packs.length - 1]?.chunks ?? 1 });
    }
    return { name: `vm${index}`, runs };
  });
}

function randomRun(dice: Dice, pack: number, chunks: number): StormRun {
  if (dice.chance(0.6)) return { pack, firstChunk: 0, chunkCount: chunks };
  const firstChunk = dice.whole(0, chunks - 1);
  return { pack, firstChunk, chunkCount: dice.whole(1, chunks - firstChunk) };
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

function randomUnshelves(dice: Dice, hosts: number, images: number, estimateMs: number): StormUnshelve[] {
  const spreadMs = dice.chance(0.5) ? 0 : estimateMs * dice.between(0.1, 3);
  const unshelves: StormUnshelve[] = [];
  for (let host = 0; host < hosts; host += 1) {
    if (host > 1 && dice.chance(0.2)) continue;
    const first = dice.whole(0, images - 1);
    const count = dice.chance(0.2) ? Math.min(2, images) : 1;
    for (let i = 0; i < count; i += 1) {
      const lateMs = dice.chance(0.05) ? dice.between(1000, 90_000) : 0;
      unshelves.push({ host, image: (first + i) % images, atMs: dice.whole(0, spreadMs) + lateMs });
    }
  }
  return unshelves.toSorted((a, b) => a.atMs - b.atMs);
}

function randomShelves(dice: Dice, hosts: number, images: number, estimateMs: number): StormShelve[] {
  const count = dice.chance(0.7) ? 0 : dice.whole(1, 2);
  return Array.from({ length: count }, () => ({
    host: dice.whole(0, hosts - 1),
    image: dice.whole(0, images - 1),
    atMs: dice.whole(0, 2 * estimateMs),
  })).toSorted((a, b) => a.atMs - b.atMs);
}

function randomHoldings(dice: Dice, hosts: number, packs: readonly StormPack[]): StormHolding[] {
  const count = dice.chance(0.6) ? 0 : dice.whole(1, 4);
  return Array.from({ length: count }, () => {
    const pack = dice.whole(0, packs.length - 1);
    return { host: dice.whole(0, hosts - 1), run: randomRun(dice, pack, packs[pack]?.chunks ?? 1) };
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
  'lie',
  'partition',
  'partition',
  'seedersLeave',
  'seedersLeave',
  'originFails',
] as const;

/** Most faults end within this time, because hosts affected by a longer fault are not required to finish. */
const SHORT_MS = 15_000;

/**
 * Generates up to five faults, sorted by time, most of which occur while hosts are fetching. No host is killed twice
 * without a restart, and at most a quarter of the hosts are malicious. Seeders rarely leave if nodes cannot read from
 * the origin.
 */
export function randomFaults(dice: Dice, storm: Storm, estimateMs: number): StormFault[] {
  const faults: StormFault[] = [];
  const dead = new Set<number>();
  const liars = new Set<number>();
  const hosts = storm.hosts.length;
  const host = (): number => dice.whole(0, hosts - 1);
  const count = dice.whole(0, 5);
  for (let i = 0; i < count; i += 1) {
    const atMs = dice.chance(0.1) ? 0 : dice.whole(1, estimateMs * dice.of([0.5, 1, 2]));
    const forMs = dice.between(20, SHORT_MS);
    const untilMs = dice.chance(0.04) ? Infinity : atMs + forMs;
    const kind = dice.of(kinds);
    switch (kind) {
      case 'kill': {
        const victim = host();
        if (dead.has(victim) || dead.size >= hosts / 2) break;
        dead.add(victim);
        faults.push({ kind, host: victim, atMs });
        if (dice.chance(0.6))
          faults.push({ kind: 'restart', host: victim, atMs: atMs + forMs, tornChunks: dice.of([0, 0, 1, 7, 40]) });
        break;
      }
      case 'stall':
        faults.push({ kind, host: host(), atMs, untilMs });
        break;
      case 'slowLink':
      case 'slowCpu':
        faults.push({ kind, host: host(), atMs, untilMs, factor: dice.between(0.1, 0.7) });
        break;
      case 'lie': {
        const liar = host();
        if (liars.size + 1 > hosts / 4 || liars.has(liar)) break;
        liars.add(liar);
        faults.push({ kind, host: liar, atMs, lie: dice.of(['badChunks', 'falseHaves', 'silent', 'slow']) });
        break;
      }
      case 'partition': {
        const some = storm.hosts.flatMap((_, index) => (dice.chance(0.4) ? [index] : []));
        if (some.length > 0) faults.push({ kind, hosts: some, atMs, untilMs });
        break;
      }
      case 'seedersLeave':
        if (storm.origin.seeders === 0 || faults.some((fault) => fault.kind === kind)) break;
        if (!storm.origin.isReadable && dice.chance(0.7)) break;
        faults.push({ kind, atMs, ...randomLeaving(dice) });
        break;
      case 'originFails':
        if (storm.origin.isReadable)
          faults.push({ kind, atMs, untilMs, how: dice.of(['errors', 'hangs', 'truncates']) });
        break;
    }
  }
  return faults.toSorted((a, b) => a.atMs - b.atMs);
}

/** Chooses between a graceful shutdown of the seeders and a crash of one or all of them. */
function randomLeaving(dice: Dice): { isOrderly: boolean; isSilent?: boolean; count?: number } {
  if (dice.chance(0.3)) return { isOrderly: true };
  return { isOrderly: false, isSilent: dice.chance(0.5), ...(dice.chance(0.5) ? { count: 1 } : {}) };
}

/** Sampling helpers for generating random scenarios. */
export interface Dice {
  /** Returns true with the given probability, from 0 to 1. */
  chance(part: number): boolean;
  /** Returns a random integer from `least` to `most`, inclusive. */
  whole(least: number, most: number): number;
  /** Returns a random number from a log-uniform distribution. Both limits must be positive. */
  between(least: number, most: number): number;
  of<T>(choices: readonly [T, ...T[]]): T;
}

export function createDice(random: Random): Dice {
  const whole = (least: number, most: number): number => least + Math.floor(random.next() * (most - least + 1));
  return {
    chance: (part) => random.next() < part,
    whole,
    between: (least, most) => least * (most / least) ** random.next(),
    of: (choices) => choices[whole(0, choices.length - 1)] ?? choices[0],
  };
}
