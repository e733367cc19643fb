// Random sequences of actions and faults. After each step, the hosts must have the files that Nova alone would make.
//
//   QUARRY_ORACLE_SEED=1 QUARRY_ORACLE_SEQUENCES=200 npm test -- nova-oracle
//
// Each sequence has its own seed: the first one has QUARRY_ORACLE_SEED, and the others count up from there.
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { messageOf } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startCloud } from '../openstack/start-cloud.ts';
import { drawSteps } from '../oracle/draw-steps.ts';
import type { Step } from '../oracle/model.ts';
import { playStep } from '../oracle/play-step.ts';
import type { Tally } from '../oracle/play-step.ts';
import { createPlainHosts, createQuarryHosts } from '../oracle/start-hosts.ts';
import { startNovaCompute } from '../oracle/start-nova-compute.ts';
import { startServersApi } from '../oracle/start-servers-api.ts';
import { World } from '../oracle/world.ts';
import type { Site } from '../oracle/world.ts';
import { createCluster } from './support/cluster.ts';

const USUAL_SEQUENCES = 6;
const firstSeed = Number(process.env.QUARRY_ORACLE_SEED ?? 1);
const sequences = Number(process.env.QUARRY_ORACLE_SEQUENCES ?? USUAL_SEQUENCES);
const seeds = Array.from({ length: sequences }, (_, index) => firstSeed + index);
/** Nova alone plays every n-th sequence, which checks the model. It also plays each sequence that fails with Quarry. */
const NOVA_ALONE_EVERY = 5;
/** A sequence uses one core. Runs with at least this number of sequences play two at a time. */
const MIN_FOR_TWO_SITES = 12;

const newTally = (): Tally => ({ steps: 0, faults: 0, repeated: 0, unshelves: 0, prepared: 0 });

/** Returns the first difference from the model and the steps that led to it. Undefined if there is no difference. */
async function findDifference(site: Site, steps: readonly Step[], tally: Tally): Promise<string | undefined> {
  const world = new World(site);
  const played: string[] = [];
  try {
    for (const step of steps) {
      played.push(`  ${played.length + 1}. ${JSON.stringify(step).replaceAll('"', '')}`);
      await playStep(world, step, tally);
    }
    return undefined;
  } catch (error) {
    return [`step ${played.length}: ${messageOf(error)}`, ...played].join('\n');
  } finally {
    await world.clear();
  }
}

test('a seed gives the same steps on every machine', () => {
  const steps = JSON.stringify([1, 2, 3].map(drawSteps));
  expect(createHash('sha256').update(steps).digest('hex').slice(0, 16)).toBe('7106cbfbc937a463');
});

/** Plays these sequences one after the other, with services of their own. */
function playSequences(ownSeeds: readonly number[], tally: Tally): void {
  const stops: (() => Promise<void>)[] = [];
  const started = <Service extends { stop(): Promise<void> }>(service: Service): Service => {
    stops.unshift(() => service.stop());
    return service;
  };
  let withQuarry: Site;
  let novaAlone: Site;

  beforeAll(async () => {
    const cluster = started(await createCluster());
    const nova = started(startNovaCompute(cluster.root));
    const cloud = started(await startCloud({ dir: cluster.root }));
    const api = started(await startServersApi([cloud.alice, cloud.bob]));
    const services = { cloud, nova, api, scratch: join(cluster.root, 'scratch') };
    novaAlone = { ...services, hosts: await createPlainHosts(cluster, cloud.glance.url) };
    withQuarry = { ...services, hosts: await createQuarryHosts(cluster, cloud.glance.url, api.url) };
    for (const host of withQuarry.hosts) await started(host).start();
  });

  afterAll(async () => {
    for (const stop of stops) await stop();
  });

  test.for(ownSeeds)('seed %i leaves the disks that Nova alone makes', { concurrent: false }, async (seed) => {
    const steps = drawSteps(seed);
    const difference = await findDifference(withQuarry, steps, tally);
    if (difference === undefined && seed % NOVA_ALONE_EVERY !== 0) return;
    // Nova alone gets no faults, because it would start the old disk that a failed unshelve has left.
    const withoutFaults = steps.map((step) => ({ ...step, fault: undefined }));
    const ofModel = await findDifference(novaAlone, withoutFaults, newTally());
    const repeat = `Repeat it: QUARRY_ORACLE_SEED=${seed} QUARRY_ORACLE_SEQUENCES=1 npm test -- nova-oracle`;
    if (ofModel !== undefined) throw new Error(`The model differs from Nova alone in ${ofModel}\n${repeat}`);
    if (difference !== undefined) throw new Error(`Quarry differs from Nova alone in ${difference}\n${repeat}`);
  });
}

describeWithOpenStack('random actions and faults', () => {
  const tally = newTally();
  const sites = sequences < MIN_FOR_TWO_SITES ? [0] : [0, 1];

  for (const site of sites) {
    const ownSeeds = seeds.filter((_, index) => index % sites.length === site);
    describe(`site ${site}`, { concurrent: true }, () => playSequences(ownSeeds, tally));
  }

  // Quarry may decline a disk, for example if the original image was deleted. So a single sequence may prepare none.
  test('include faults, and disks that Quarry has prepared', () => {
    process.stdout.write(`${sequences} sequences from seed ${firstSeed}: ${JSON.stringify(tally)}\n`);
    if (sequences < USUAL_SEQUENCES) return;
    expect(tally.faults).toBeGreaterThan(0);
    expect(tally.prepared).toBeGreaterThan(tally.unshelves / 4);
  });
});
