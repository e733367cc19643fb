import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { createLifecycle, createVirtualClock, silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createRequestCounts, openImageDemand } from '../../src/images/image-demand.ts';
import type { ImageDemand } from '../../src/images/image-demand.ts';
import { loadConfig } from '../../src/load-config.ts';
import { memberOf } from '../support/member.ts';

const DAY = 86_400_000;
const [base, web, other] = ['base', 'web', 'other'].map(imageRef) as [
  ReturnType<typeof imageRef>,
  ReturnType<typeof imageRef>,
  ReturnType<typeof imageRef>,
];
const clock = createVirtualClock();
const unapproved = new Set<string>();
const hostList = { groupOf: (peer: string) => (unapproved.has(peer) ? undefined : 'default') };
let directory: string;
beforeEach(async () => {
  unapproved.clear();
  directory = await mkdtemp(join(tmpdir(), 'quarry-demand-'));
});
afterEach(() => rm(directory, { recursive: true, force: true }));

/**
 * Opens the demand statistics on a seeder, calls `use`, and closes them. `answers` maps each peer to its report, or to
 * the error with which the request fails.
 */
async function during(
  use: (demand: ImageDemand) => void | Promise<void>,
  answers: Readonly<Record<string, unknown>> = {},
): Promise<void> {
  const lifecycle = createLifecycle();
  const swarm = {
    members: () => Object.keys(answers).map((peer) => memberOf(peer)),
    async requestReport(peer: string): Promise<unknown> {
      if (answers[peer] instanceof Error) throw answers[peer];
      return answers[peer];
    },
  };
  const config = loadConfig({ flags: { 'node.dataDirectory': directory } });
  const deps = { config, clock, logger: silentLogger, self: { role: 'seeder' as const }, swarm, hostList };
  await use(await openImageDemand({ ...deps, memberReports: { provide() {} } }, lifecycle));
  await lifecycle.close();
}

test('estimates a steady request rate after a day or a month, and counts a single recent request as one per day', () => {
  for (const days of [1, 3, 30]) {
    const counts = createRequestCounts(0);
    for (let hour = 0; hour < days * 24; hour += 1) for (const _ of [1, 2]) counts.note('base', hour * 3_600_000);
    expect(counts.perDay('base', days * DAY) / 48).toBeCloseTo(1, 1);
  }
  const young = createRequestCounts(0);
  young.note('new', 0);
  expect(young.perDay('new', 60_000)).toBeLessThan(1.3);
});

test('request counts have a half-life of three days, even across a backward clock step or a restart', () => {
  const counts = createRequestCounts(0);
  for (let i = 0; i < 8; i += 1) counts.note('image', 100 * DAY);
  counts.note('image', 99 * DAY);
  const now = counts.perDay('image', 100 * DAY);
  expect(counts.perDay('image', 103 * DAY)).toBeCloseTo(now / 2, 6);
  const again = createRequestCounts(106 * DAY, counts.state(103 * DAY));
  expect(again.perDay('image', 106 * DAY)).toBeCloseTo(now / 4, 6);
  expect(again.state(130 * DAY).counts).toEqual([]);
});

test('request counts remain usable after the clock jumps from 1970 to the present', () => {
  const counts = createRequestCounts(0);
  counts.note('early', 0);
  counts.note('image', 20_000 * DAY);
  expect(counts.state(20_000 * DAY).counts).toEqual([['image', 1]]);
  counts.note('image', 20_003 * DAY);
  expect(counts.state(20_003 * DAY).counts).toEqual([['image', 1.5]]);
});

test('request counts survive a restart, and a corrupt file is moved aside', async () => {
  let before = 0;
  await during((demand) => {
    demand.note(base);
    before = demand.perDay(base);
  });
  expect(before).toBeGreaterThan(0.9);
  await during((demand) => expect(demand.perDay(base)).toBeCloseTo(before, 6));
  await writeFile(join(directory, 'demand.json'), '{"version":1,"im');
  await during((demand) => expect(demand.perDay(base)).toBe(0));
  expect(await readFile(join(directory, 'demand.json.damaged'), 'utf8')).toBe('{"version":1,"im');
});

test('a seeder sums the request counts of all hosts, ignores malformed entries, and reports unreachable hosts', async () => {
  await during(
    async (demand) => {
      expect(await demand.refresh({})).toEqual({ unreachable: ['n4'] });
      expect([base, web, other].map((image) => demand.perDay(image))).toEqual([7, 2, 0]);
    },
    {
      n1: { images: [['base', 4]] },
      n2: { images: [['base', 3], ['web', 2], ['web'], [7, 7], ['other', Number.POSITIVE_INFINITY], ['other', -1]] },
      n3: 'nonsense',
      n4: new Error('refused'),
    },
  );
});

test('counts the demand of a host only while it is approved', async () => {
  const answers = { honest: { images: [[base, 5]] }, other: { images: [[web, 1000]] } };
  await during(async (demand) => {
    const readDemand = async () => {
      const { unreachable } = await demand.refresh({});
      return [demand.perDay(base), demand.perDay(web), ...unreachable];
    };
    unapproved.add('other');
    expect(await readDemand()).toEqual([5, 0]);
    unapproved.clear();
    expect(await readDemand()).toEqual([5, 1000]);
    unapproved.add('other');
    expect(await readDemand()).toEqual([5, 0]);
  }, answers);
});
