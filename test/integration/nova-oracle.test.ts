// Runs random sequences of actions and faults. After each step, the hosts must have the same files that stock Nova
// would create. After an unshelve, this includes the qcow2 options, owner, mode, attributes and allocation. Set TMPDIR
// to a directory on XFS to cover cloned disks.
//
//   QUARRY_ORACLE_SEED=1 QUARRY_ORACLE_SEQUENCES=200 QUARRY_ORACLE_MODE=lazy npm test -- nova-oracle
//
// The modes are described in start-hosts.ts. If QUARRY_ORACLE_MODE is unset, all modes run. The seeder's cache is
// always full in `joined` mode, and in every mode with QUARRY_ORACLE_FULL=1. Each sequence has its own seed, counting
// up from QUARRY_ORACLE_SEED.
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import {
  createCluster,
  createFuseHost,
  findMissingForFuse,
  startGlanceSeeder,
  type Cluster,
  type FuseHost,
} from '@quarry/rig';
import { startCloud } from '@quarry/rig/openstack';
import { messageOf } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { createPrng } from '../corpus/prng.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { addOutages } from '../oracle/generate-operations.ts';
import { generateSteps } from '../oracle/generate-steps.ts';
import { itemOf, OUTAGES, type Step } from '../oracle/model.ts';
import { runStep } from '../oracle/run-step.ts';
import type { Tally } from '../oracle/run-step.ts';
import { withDeletedImage, withSnapshot } from '../oracle/repair-steps.ts';
import { withRepeatedData } from '../oracle/repeated-data.ts';
import { createPlainHosts, createQuarryHost, MODES } from '../oracle/start-hosts.ts';
import type { Mode } from '../oracle/start-hosts.ts';
import { startNovaCompute } from '../oracle/start-nova-compute.ts';
import { startServersApi } from '../oracle/start-servers-api.ts';
import { mountTightDisk, runOnTightDisk } from '../oracle/tight-disk.ts';
import { World } from '../oracle/world.ts';
import type { Site } from '../oracle/world.ts';
import { describeIf } from '../setup/describe-with.ts';

/**
 * The seeds used when neither QUARRY_ORACLE_SEED nor QUARRY_ORACLE_SEQUENCES is set. Each of the two large seeds
 * unshares and deletes golden images while snapshots borrow from them, and shelves an instance that has lost access.
 */
const DEFAULT_SEEDS: Record<Mode, readonly number[]> = {
  whole: [1, 2, 11, 28_336],
  joined: [4, 15, 22],
  lazy: [6, 22, 26_216],
};
const { QUARRY_ORACLE_MODE: chosenMode, QUARRY_ORACLE_SEED: first, QUARRY_ORACLE_SEQUENCES: count } = process.env;
const modes = MODES.filter((mode) => mode === (chosenMode ?? mode));
if (modes.length === 0) throw new Error(`QUARRY_ORACLE_MODE must be one of ${MODES.join(', ')}`);
const seedsOf = (mode: Mode): readonly number[] =>
  first === undefined && count === undefined
    ? DEFAULT_SEEDS[mode]
    : Array.from({ length: Number(count ?? DEFAULT_SEEDS[mode].length) }, (_, index) => Number(first ?? 1) + index);
const hasFullSeeder = (mode: Mode): boolean => mode === 'joined' || process.env.QUARRY_ORACLE_FULL === '1';
/** Every nth sequence also runs on stock Nova to validate the model, as does every sequence that fails with Quarry. */
const STOCK_NOVA_EVERY = 5;
/** A sequence uses one core. With at least this many sequences, two run in parallel. */
const MIN_FOR_TWO_SITES = 12;
/** About one sequence in three unshelves a borrowing snapshot, so a run of this length practically always has one. */
const MIN_FOR_BORROWING = 40;

const TIGHT_HOSTS = [
  { name: 'gateway only', flags: ['--min-free', '0.01', '--unshelve-nova', ''], prepared: 0, seed: 1 },
  { name: 'fast unshelves with less free space than the reserve', flags: ['--min-free', '0.4'], prepared: 1, seed: 2 },
];

/** In longer runs, every nth seed is also used for a low-disk-space test, alternating between the TIGHT_HOSTS. */
const TIGHT_EVERY = 8;

function tightHostsOf(seeds: readonly number[]): typeof TIGHT_HOSTS {
  if (seeds === DEFAULT_SEEDS.whole) return TIGHT_HOSTS;
  const chosen = seeds.filter((seed) => seed % TIGHT_EVERY === 0);
  return chosen.map((seed) => ({ ...itemOf(TIGHT_HOSTS, (seed / TIGHT_EVERY) % TIGHT_HOSTS.length), seed }));
}

/** Host 0 has Nova's defaults, and host 1 has these. */
const OTHER_NOVA_OPTIONS = { preallocates: true, umask: 0o027 };

const REPAIRS = {
  'from Glance after all data directories are wiped': withSnapshot('wipe-all'),
  'after its image is deleted and its host is wiped': withDeletedImage('wipe-host'),
};

/**
 * Generates a sequence in which two actions start while the node is down. Sequences for the default seeds contain no
 * outages, because a separate test covers every kind of outage.
 */
function stepsOf(seed: number): readonly Step[] {
  if (Object.values(DEFAULT_SEEDS).flat().includes(seed)) return generateSteps(seed);
  const draws = createPrng(seed, 2);
  const drawOutage = () => itemOf(OUTAGES, draws.below(OUTAGES.length));
  return addOutages(generateSteps(seed), [drawOutage(), drawOutage()], draws);
}

const newTally = (): Tally => {
  const placed = { prepared: 0, thin: 0, needed: 0, whole: 0, lazy: 0, borrowed: {} };
  const operated = { operations: 0, whileLazy: 0, outages: {} };
  return { steps: 0, faults: 0, repeated: 0, unshelves: 0, ...placed, links: 0, refused: 0, damaged: 0, ...operated };
};

/** Returns the first difference from the model and the steps that led to it, or undefined if there is none. */
async function findDifference(site: Site, steps: readonly Step[], tally: Tally): Promise<string | undefined> {
  const world = new World(site);
  const executed: string[] = [];
  try {
    for (const step of steps) {
      executed.push(`  ${executed.length + 1}. ${JSON.stringify(step).replaceAll('"', '')}`);
      await runStep(world, step, tally);
    }
    tally.links += await world.check({ isChecked: async () => false });
    return undefined;
  } catch (error) {
    return [`step ${executed.length}: ${messageOf(error)}`, ...executed].join('\n');
  } finally {
    await world.clear();
  }
}

test('generates the same steps from a seed on every machine', () => {
  const steps = JSON.stringify([1, 2, 3].map(generateSteps));
  expect(createHash('sha256').update(steps).digest('hex').slice(0, 16)).toBe('caf572682f52a1ae');
});

/** Returns a function that registers a service to be stopped after the current suite. */
function stoppedAfterAll(): <Service extends { stop(): Promise<void> }>(service: Service) => Service {
  const stops: (() => Promise<void>)[] = [];
  afterAll(async () => {
    for (const stop of stops) await stop();
  });
  return (service) => {
    stops.unshift(() => service.stop());
    return service;
  };
}

/** Runs one site's sequences serially. Each site has its own services. */
function runSequences(isOwn: (index: number) => boolean, tallies: Record<Mode, Tally>): void {
  const started = stoppedAfterAll();
  let stockNova: Site;
  let fuse: FuseHost | undefined;

  beforeAll(async () => {
    const cluster = started(await createCluster());
    fuse = findMissingForFuse().length === 0 ? await createFuseHost() : undefined;
    started({ stop: async () => await fuse?.close() });
    const mounts = fuse ?? { prefix: [], path: (inside: string) => inside };
    const nova = started(startNovaCompute(cluster.root, mounts));
    const cloud = started(await startCloud({ dir: cluster.root }));
    const api = started(await startServersApi([cloud.alice, cloud.bob]));
    const hosts = await createPlainHosts(cluster, cloud.glance.url);
    stockNova = { cloud, nova, api, mounts, hosts, scratch: join(cluster.root, 'scratch') };
  });

  const runMode = (mode: Mode): void => {
    const startedInMode = stoppedAfterAll();
    const isFull = hasFullSeeder(mode);
    let withQuarry: Site;
    let cluster: Cluster;

    beforeAll(async () => {
      const { cloud, api } = stockNova;
      cluster = startedInMode(await createCluster());
      const flags = isFull ? ['--cache-size', '1KiB'] : [];
      const seeder = await startGlanceSeeder(cluster, cloud.glance.url, { token: cloud.nova.token, flags });
      const options = { mode, glanceUrl: cloud.glance.url, novaUrl: api.url, seeder, fuse };
      const create = async (name: string, novaOptions = {}) =>
        startedInMode(await createQuarryHost(cluster, name, { ...options, novaOptions }));
      withQuarry = {
        ...stockNova,
        seeder,
        isSeederFull: isFull,
        comparesUnshelves: true,
        hosts: [await create('host-0'), await create('host-1', OTHER_NOVA_OPTIONS)],
      };
      await Promise.all(withQuarry.hosts.map((host) => host.start()));
    });

    // These recovery scenarios read the image from the seeder, so it must fit in the seeder's cache.
    const repairs = seedsOf(mode) === DEFAULT_SEEDS.lazy && !isFull ? Object.entries(REPAIRS) : [];
    test.for(repairs)('finishes downloading a lazy file %s', { concurrent: false }, async ([, steps]) => {
      const tally = newTally();
      expect(await findDifference(withQuarry, steps, tally)).toBeUndefined();
      expect(tally.whileLazy).toBe(1);
    });

    // The `joined` mode combines the whole and lazy base files that the other two modes cover.
    test.runIf(isOwn(0) && mode !== 'joined')(
      'produces the same disks as stock Nova from repeated data',
      { concurrent: false },
      async () => {
        const tally = newTally();
        expect(await findDifference(withQuarry, withRepeatedData(), tally)).toBeUndefined();
        expect(tally).toMatchObject({ prepared: 2, thin: 2 });
      },
    );

    const seeds = seedsOf(mode).filter((_, index) => isOwn(index));
    test.for(seeds)('produces the same disks as stock Nova for seed %i', { concurrent: false }, async (seed) => {
      const steps = stepsOf(seed);
      const difference = await findDifference(withQuarry, steps, tallies[mode]);
      if (difference === undefined && seed % STOCK_NOVA_EVERY !== 0) return;
      // Stock Nova runs without faults, because it would boot the stale disk left by a failed unshelve.
      const withoutFaults = steps.map((step) => ({ ...step, fault: undefined, outage: undefined }));
      const ofModel = await findDifference(stockNova, withoutFaults, newTally());
      const variables = `QUARRY_ORACLE_MODE=${mode} QUARRY_ORACLE_SEED=${seed} QUARRY_ORACLE_SEQUENCES=1`;
      const repeat = `To reproduce: ${variables} npm test -- nova-oracle`;
      if (ofModel !== undefined) throw new Error(`The model differs from stock Nova at ${ofModel}\n${repeat}`);
      if (difference !== undefined) throw new Error(`Quarry differs from stock Nova at ${difference}\n${repeat}`);
    });

    if (mode !== 'whole') return;
    const tightHosts = findMissingForFuse().length === 0 ? tightHostsOf(seedsOf(mode)) : [];
    test.for(tightHosts.filter((_, index) => isOwn(index)))(
      'has enough disk space whenever stock Nova does: $name, seed $seed',
      { concurrent: false },
      async ({ flags, prepared, seed }, { onTestFinished }) => {
        const { cloud, api, mounts, seeder, hosts } = withQuarry;
        if (!seeder) throw new Error('the site has no seeder');
        const disk = await mountTightDisk(cluster, mounts.prefix);
        onTestFinished(() => disk.stop());
        const options = { mode: 'joined', glanceUrl: cloud.glance.url, novaUrl: api.url, seeder, fuse } as const;
        const host = await createQuarryHost(disk.cluster, 'tight', options);
        onTestFinished(() => host.stop());
        await host.start(['--cache-size', '512MiB', ...flags]);
        const snapshotPath = join(disk.cluster.root, 'snapshot');
        // The snapshot does not fit in the cache, so the shelve must not wait for it to be cached.
        const tightHost = { ...host, cached: async () => {} };
        const world = new World({
          ...withQuarry,
          hosts: [tightHost, hosts[1]],
          snapshotPath,
          comparesUnshelves: false,
        });
        onTestFinished(() => world.clear());
        const tally = newTally();
        await runOnTightDisk(world, disk, seed, tally);
        expect(tally.prepared).toBe(prepared);
      },
    );

    if (seedsOf(mode) !== DEFAULT_SEEDS.whole) return;
    test('produces the same result as stock Nova for actions that start during each kind of node outage', {
      concurrent: false,
    }, async () => {
      const tally = newTally();
      const calm = generateSteps(11).map((step) => ({ ...step, fault: undefined }));
      expect(await findDifference(withQuarry, addOutages(calm, OUTAGES, createPrng(1)), tally)).toBeUndefined();
      expect(new Set(Object.keys(tally.outages))).toEqual(new Set(OUTAGES));
    });
  };
  for (const mode of modes) describeMode(mode, () => runMode(mode));
}

function describeMode(mode: Mode, suite: () => void): void {
  describe(`mode ${mode}`, { concurrent: false }, () =>
    describeIf(mode === 'whole' ? [] : findMissingForFuse(), 'with Quarry', suite),
  );
}

describeWithOpenStack('random actions and faults', () => {
  const tallies = { whole: newTally(), joined: newTally(), lazy: newTally() };
  const sites = Number(count ?? 0) < MIN_FOR_TWO_SITES ? [0] : [0, 1];

  for (const site of sites)
    describe(`site ${site}`, { concurrent: true }, () =>
      runSequences((index) => index % sites.length === site, tallies),
    );

  // Quarry may decline to prepare a disk, for example after a fault, so check the totals rather than each sequence.
  for (const mode of modes)
    describeMode(mode, () => {
      test('the sequences cover faults, prepared disks and base files written by Quarry', () => {
        const [seeds, tally] = [seedsOf(mode), tallies[mode]];
        process.stdout.write(`${mode}, ${seeds.length} sequences from seed ${seeds[0]}: ${JSON.stringify(tally)}\n`);
        if (seeds !== DEFAULT_SEEDS[mode] && seeds.length < MIN_FOR_TWO_SITES) return;
        expect(tally.faults).toBeGreaterThan(0);
        if (mode !== 'joined') expect(tally.operations).toBeGreaterThan(0);
        expect(tally.refused).toBeGreaterThan(0);
        // Longer runs also shelve during node outages. Those snapshots can reach Glance without passing through a node,
        // and a seeder with a full cache cannot read them, so fewer disks are prepared.
        const preparedFraction = hasFullSeeder(mode) && seeds !== DEFAULT_SEEDS[mode] ? 1 / 3 : 1 / 2;
        expect(tally.prepared).toBeGreaterThan(tally.unshelves * preparedFraction);
        expect(tally.thin).toBeGreaterThan(0);
        expect(tally[mode === 'lazy' ? 'lazy' : 'whole']).toBeGreaterThan(tally.needed / 2);
        if (mode !== 'lazy') expect([tally.lazy, tally.damaged > 0]).toEqual([0, true]);
        expect(tally.links > 0).toBe(mode !== 'whole');
      });

      test('the sequences unshelve snapshots that borrow from a golden image', () => {
        const [seeds, states] = [seedsOf(mode), Object.keys(tallies[mode].borrowed)];
        const isDefault = seeds === DEFAULT_SEEDS[mode];
        if (isDefault || seeds.length >= MIN_FOR_BORROWING) expect(states).not.toEqual([]);
        if (isDefault && mode !== 'joined') expect(states).toEqual(expect.arrayContaining(['deleted', 'unshared']));
      });
    });
});
