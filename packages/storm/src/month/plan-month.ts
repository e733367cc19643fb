/**
 * Plans the events of the month test. Hosts, seeders, projects, instances and base images are identified by zero-based
 * numbers.
 */
import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import { OLD_GOLDEN, planGoldenDay, type GoldenDay, type GoldenImage } from './golden-images.ts';
import { BASE_BYTES, CHANGED_BYTES } from './guest-disks.ts';

export interface MonthOptions {
  readonly seed: number;
  readonly hosts: number;
  readonly days: number;
}

export interface Instance {
  readonly number: number;
  readonly project: number;
  readonly base: number;
}

export interface Placement {
  readonly instance: Instance;
  readonly host: number;
}

export interface MachineFault {
  /** `restart` stops the daemon with SIGTERM, and `crash` with SIGKILL. */
  readonly kind: 'restart' | 'crash' | 'reinstall';
  readonly role: 'host' | 'seeder';
  readonly machine: number;
}

/** A day runs from noon to noon. The fields are listed in the order in which the events occur. */
export interface PlannedDay {
  /** One-based. */
  readonly day: number;
  /** The new base image is published before the boots, and the old one is deleted after them. */
  readonly replacement: { readonly published: number; readonly retired: number } | undefined;
  readonly golden: GoldenDay;
  readonly boots: readonly Placement[];
  /** Every running instance is shelved. */
  readonly shelves: readonly Placement[];
  readonly faults: readonly MachineFault[];
  readonly unshelves: readonly Placement[];
  /** Running or shelved instances that their users delete. */
  readonly deletions: readonly Instance[];
}

export interface MonthPlan extends MonthOptions {
  readonly seeders: number;
  readonly projects: number;
  /** Snapshots that existed before Quarry was installed, with their age at installation time. */
  readonly past: readonly (Placement & { readonly ageDays: number })[];
  /** Instances that are running when Quarry is installed: one each of a retired, a public and a private base image. */
  readonly runningAtStart: readonly Placement[];
  readonly schedule: readonly PlannedDay[];
  readonly hostCacheBytes: number;
  readonly seederCacheBytes: number;
}

/** A public base image that is deleted before Quarry's installation. */
export const RETIRED_BASE = 0;
/** The public base images that predate Quarry's installation. */
export const FIRST_BASES: readonly number[] = [RETIRED_BASE, 1, 2];
const SEEDERS = 2;
const PROJECTS = 3;
const SHELVES_PER_HOST = 11 / 6;
const REPLICAS = 2;
const NIGHTS_OF_CAPACITY = 3;
/** Fraction of `cache.maxBytes` that pins can use. */
const PINNED_FRACTION = 0.8;
/** Probabilities of what happens to a shelved instance. All other instances stay shelved indefinitely. */
const OUTCOME_PROBABILITIES = { nextMorning: 0.7, later: 0.2, deleted: 0.04 };
const MAX_LATER_DAYS = 10;
const OLD_RETURNING_FRACTION = 0.3;
/** Fraction of unshelved instances that their users delete on the same day. */
const DELETED_FRACTION = 0.15;
const REPLACE_EVERY_DAYS = 10;
/** The instances that predate Quarry return on this many mornings, so that the checks cover them with any seed. */
const FIRST_MORNINGS = 2;
const NEXT_MORNING = { afterDays: 0, isDeleted: false };

/** Deterministic: the same options always produce the same plan. */
export function planMonth(options: MonthOptions): MonthPlan {
  const { seed, hosts, days } = options;
  const rng = createRng(createSeededRandom(seed));
  const shelvesPerNight = Math.round(hosts * SHELVES_PER_HOST);
  const nightsBytes = (NIGHTS_OF_CAPACITY * shelvesPerNight * REPLICAS * CHANGED_BYTES) / hosts;
  const basesBytes = (FIRST_BASES.length + Math.ceil((days - 1) / REPLACE_EVERY_DAYS)) * BASE_BYTES;
  let instances = 0;
  const place = (instance: Instance): Placement => ({ instance, host: rng.below(hosts) });
  const create = (base: number): Placement => place({ number: instances++, project: rng.below(PROJECTS), base });
  const createFromGolden = ({ base, user }: GoldenImage): Placement =>
    place({ number: instances++, project: user, base });
  const outcomes: { readonly instance: Instance; readonly day: number; readonly isDeleted: boolean }[] = [];

  const createOld = (index: number): Placement => {
    if (index % 10 === 0) return create(RETIRED_BASE);
    return index % 10 === 1 ? createFromGolden(OLD_GOLDEN) : create(1 + rng.below(2));
  };
  const runningAtStart = [0, 1, 2].map(createOld);
  // Create enough recent snapshots to fill the caches on their own.
  const recent = Math.ceil((hosts * (nightsBytes + basesBytes - BASE_BYTES)) / (REPLICAS * CHANGED_BYTES));
  const past = Array.from({ length: recent + shelvesPerNight }, (_, index) => ({
    ...createOld(index),
    ageDays: index < recent ? 1 + rng.below(28) : 31 + rng.below(300),
  }));
  for (const { instance } of past)
    if (rng.next() < OLD_RETURNING_FRACTION) outcomes.push({ instance, day: 1 + rng.below(30), isDeleted: false });

  const schedule: PlannedDay[] = [];
  let bases = FIRST_BASES.slice(1);
  let running: readonly Placement[] = runningAtStart;
  const firstInstances = new Set<Instance>();
  for (let day = 1; day <= days; day += 1) {
    const [retired = 0] = bases;
    const replacement = day % REPLACE_EVERY_DAYS === 2 ? { published: retired + bases.length, retired } : undefined;
    if (replacement) bases = [...bases.slice(1), replacement.published];
    const newestFirst = bases.toReversed();
    const golden = planGoldenDay(day, PROJECTS);
    // The first instance of a golden image returns every morning for as long as the image is available. With any seed,
    // a borrowing snapshot is therefore unshelved after its base image was deleted or unshared.
    const firstBoots = golden.published.map(createFromGolden);
    for (const { instance } of firstBoots) firstInstances.add(instance);
    const isRegular = (instance: Instance): boolean =>
      (firstInstances.has(instance) && golden.available.some(({ base }) => base === instance.base)) ||
      (day <= FIRST_MORNINGS && runningAtStart.some((each) => each.instance === instance));
    const publicBoots = Array.from(
      { length: Math.max(1, shelvesPerNight - running.length - golden.available.length) },
      (_, index) => create(newestFirst[index % newestFirst.length] ?? 0),
    );
    const goldenBoots = firstBoots.length > 0 ? firstBoots : golden.available.map(createFromGolden);
    const boots = [...goldenBoots, ...publicBoots];
    const shelves = [...running, ...boots];
    for (const { instance } of shelves) {
      const { afterDays, isDeleted } = isRegular(instance) ? NEXT_MORNING : pickOutcome(rng);
      outcomes.push({ instance, day: day + afterDays, isDeleted });
    }
    const due = outcomes.filter((outcome) => outcome.day === day);
    const unshelves = due.filter(({ isDeleted }) => !isDeleted).map(({ instance }) => place(instance));
    const staying = [
      ...unshelves.filter(({ instance }) => isRegular(instance)),
      ...unshelves.filter(({ instance }) => !isRegular(instance) && rng.next() >= DELETED_FRACTION),
    ].slice(0, shelvesPerNight - 1);
    const deletions = [
      ...due.filter(({ isDeleted }) => isDeleted),
      ...unshelves.filter((each) => !staying.includes(each)),
    ].map(({ instance }) => instance);
    const faults = pickFaults(day, hosts, rng);
    schedule.push({ day, replacement, golden, boots, shelves, faults, unshelves, deletions });
    running = staying;
  }
  return {
    ...options,
    seeders: SEEDERS,
    projects: PROJECTS,
    past,
    runningAtStart,
    schedule,
    hostCacheBytes: Math.ceil((nightsBytes + basesBytes) / PINNED_FRACTION),
    // Enough for the public images plus less than one night's worth of changed blocks.
    seederCacheBytes: (FIRST_BASES.length + 1) * BASE_BYTES + 4 * CHANGED_BYTES,
  };
}

interface Rng extends Pick<Random, 'next'> {
  /** Returns a random integer from 0 up to, but not including, `end`. */
  below(end: number): number;
}

function createRng(random: Random): Rng {
  return { next: () => random.next(), below: (end) => Math.floor(random.next() * end) };
}

function pickOutcome(rng: Rng): { readonly afterDays: number; readonly isDeleted: boolean } {
  const { nextMorning, later, deleted } = OUTCOME_PROBABILITIES;
  const drawn = rng.next();
  if (drawn < nextMorning) return NEXT_MORNING;
  if (drawn >= nextMorning + later + deleted) return { afterDays: Infinity, isDeleted: false };
  return { afterDays: 1 + rng.below(MAX_LATER_DAYS), isDeleted: drawn >= nextMorning + later };
}

/** Rotates through the fault types so that the first four nights cover all of them. */
function pickFaults(day: number, hosts: number, rng: Rng): readonly MachineFault[] {
  const kind = rng.next() < 0.5 ? 'restart' : 'crash';
  const host = { role: 'host', machine: rng.below(hosts) } as const;
  const seeder = { role: 'seeder', machine: Math.floor(day / 4) % SEEDERS } as const;
  if (day % 4 === 2) return [{ kind, ...seeder }];
  if (day % 4 === 3) return [{ kind: 'reinstall', ...host }];
  return day % 4 === 0 ? [{ kind, ...host }] : [];
}
