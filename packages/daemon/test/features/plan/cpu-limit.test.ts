import { expect, test } from 'vitest';
import type { PlanMember } from '../../../src/features/plan/api.ts';
import { planLinks } from '../../../src/features/plan/batch.ts';
import { planDefaults } from '../../../src/features/plan/expected-time.ts';
import { makePlan } from '../../../src/features/plan/make-plan.ts';
import type { Plan } from '../../../src/features/plan/make-plan.ts';
import { planText } from '../../../src/features/plan/run-plan.ts';
import { cpuCosts, factsOf, image, link, node, seeder } from './support/sample-facts.ts';

const GBIT = 125e6;
const PACK_GB = 2 ** 26 / 1e9;
const packs = [0, 1, 2, 3].map((pack) => ({ pack, runs: [0, 1024] }));
/** Without the margins of the forecast, a time is exactly the bytes divided by the lowest rate. */
const options = { ...planDefaults, cpuCosts, headerPart: 0, startMs: 0, endMs: 0, factors: [] };

const withCores = (member: PlanMember, cores: number | undefined) => ({ ...member, link: { ...link, cores } });
const textOf = (plan: Plan): string => planText(plan, { host: (peer) => peer });

/** Each of the `hosts` unshelves an image of one pack, which no other host needs. */
function planOf(sources: readonly PlanMember[], hosts: readonly PlanMember[], linkBytesPerSecond: number): Plan {
  const images = packs.map((pack) => image(`image-${pack.pack}`, [pack]));
  const facts = factsOf({ members: [...hosts, ...sources], images });
  const links = planLinks(facts, { host: linkBytesPerSecond, origin: linkBytesPerSecond });
  const unshelves = hosts.map((_, host) => ({ image: host, host, atMs: 0 }));
  return makePlan({ facts, unshelves }, { ...links, options });
}

test.for([
  ['one core', 1, 8],
  ['two cores', 2, 4],
  ['many cores', 64, 2],
  ['an unknown number of cores', undefined, 2],
] as const)('the processors limit a host with %s, however fast its link is', ([, cores, secondsPerGb]) => {
  for (const rate of [25 * GBIT, 400 * GBIT]) {
    const { expected, hosts } = planOf([seeder(packs)], [withCores(node('a1'), cores)], rate);
    expect(expected.seconds).toBeCloseTo(PACK_GB * secondsPerGb, 6);
    expect(hosts[0]?.cpuBytesPerSecond).toBe(1e9 / secondsPerGb);
  }
});

test.for([
  ['seeder', [withCores(seeder(packs), 1)]],
  ['host', [seeder(), withCores(node('b1', packs), 1)]],
] as const)('the processors limit a %s that sends to many hosts', ([, sources]) => {
  const hosts = ['a1', 'a2', 'a3', 'a4'].map((name) => node(name));
  const { expected } = planOf(sources, hosts, 25 * GBIT);
  expect(expected.seconds).toBeCloseTo(4 * PACK_GB * cpuCosts.send.all, 6);
  expect(expected.isCpuLimited).toBe(true);
});

test('the text names CPU time as the limit only if the links are faster', () => {
  const hosts = [withCores(node('a1'), 2), withCores(node('a2'), 64)];
  expect(textOf(planOf([seeder(packs)], hosts, 10 * GBIT))).toContain(
    'CPU time is the limit, not the links: they alone would allow 107 ms.\n' +
      'The processors of the slowest host can unshelve 238.4 MiB/s.',
  );
  expect(textOf(planOf([seeder(packs)], hosts, GBIT))).not.toContain('CPU');
});
