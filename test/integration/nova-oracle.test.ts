// Runs random sequences of actions and faults. After each step, the hosts must have the same files that stock Nova
// would create. After an unshelve, this includes the qcow2 options, owner, mode, attributes and allocation. Set TMPDIR
// to a directory on XFS to cover cloned disks.
//
//   QUARRY_ORACLE_SEED=1 QUARRY_ORACLE_SEQUENCES=200 QUARRY_ORACLE_MODE=lazy npm test -- nova-oracle
//
// The modes are described in start-hosts.ts. If QUARRY_ORACLE_MODE is unset, all modes run. The seeder's cache is
// always full in `joined` mode, and in every mode with QUARRY_ORACLE_FULL=1. Each sequence has its own seed, counting
// up from QUARRY_ORACLE_SEED.
//
// Each mode's sequences have a file of their own, so that they run in parallel. This file covers full disks and outages.
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { findMissingForFuse } from '@quarry/rig';
import { expect, test } from 'vitest';
import { createPrng } from '../corpus/prng.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { chosenModes, DEFAULT_SEEDS, seedsOf } from '../oracle/chosen-sequences.ts';
import { findDifference, newTally } from '../oracle/find-difference.ts';
import { addOutages } from '../oracle/generate-operations.ts';
import { generateSteps } from '../oracle/generate-steps.ts';
import { itemOf, OUTAGES } from '../oracle/model.ts';
import { createQuarryHost } from '../oracle/start-hosts.ts';
import { mountTightDisk, runOnTightDisk } from '../oracle/tight-disk.ts';
import { SEQUENCE, useSites } from '../oracle/use-sites.ts';
import { World } from '../oracle/world.ts';
import { describeIf } from '../setup/describe-with.ts';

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

test('generates the same steps from a seed on every machine', () => {
  const steps = JSON.stringify([1, 2, 3].map(generateSteps));
  expect(createHash('sha256').update(steps).digest('hex').slice(0, 16)).toBe('caf572682f52a1ae');
});

const tightHosts = chosenModes.includes('whole') ? tightHostsOf(seedsOf('whole')) : [];

if (tightHosts.length > 0)
  describeWithOpenStack('hosts in trouble', () => {
    const sites = useSites('whole');

    describeIf(findMissingForFuse(), 'with little disk space', () => {
      test.for(tightHosts)(
        'has enough disk space whenever stock Nova does: $name, seed $seed',
        SEQUENCE,
        async ({ flags, prepared, seed }, { onTestFinished }) => {
          const { withQuarry, cluster, fuse } = sites;
          const { cloud, api, mounts, seeder, hosts } = withQuarry;
          if (!seeder) throw new Error('the site has no seeder');
          const disk = await mountTightDisk(cluster, mounts.prefix);
          onTestFinished(() => disk.stop());
          const options = { mode: 'joined', glanceUrl: cloud.glance.url, novaUrl: api.url, seeder, fuse } as const;
          const host = await createQuarryHost(disk.cluster, 'tight', options);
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
    });

    if (seedsOf('whole') !== DEFAULT_SEEDS.whole) return;
    test(
      'produces the same result as stock Nova for actions that start during each kind of node outage',
      SEQUENCE,
      async () => {
        const tally = newTally();
        const calm = generateSteps(11).map((step) => ({ ...step, fault: undefined }));
        expect(await findDifference(sites.withQuarry, addOutages(calm, OUTAGES, createPrng(1)), tally)).toBeUndefined();
        expect(new Set(Object.keys(tally.outages))).toEqual(new Set(OUTAGES));
      },
    );
  });
