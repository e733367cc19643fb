// Runs real trackers and clients on a virtual clock, so the counts do not depend on the machine's speed.
import { expect, test } from 'vitest';
import { createLocalCluster } from '../../../tracker/test/support/local-cluster.ts';
import type { HostOptions, LocalCluster } from '../../../tracker/test/support/local-cluster.ts';
import { clusterFindings, findSlowHosts, findSnapshotForms } from '../../src/cluster/cluster-findings.ts';
import { MAX_PROBLEMS, problemChannel } from '../../src/cluster/problem-messages.ts';
import type { HostHealth, Problem } from '../../src/cluster/problem-messages.ts';
import { openProblemReports } from '../../src/cluster/problem-reports.ts';
import { listReportingHosts } from '../../src/cluster/reporting-hosts.ts';
import { findOutages } from '../../src/cluster/host-outages.ts';
import { memberOf } from '../support/member.ts';

const WRITER: Problem = { cause: 'writer', isError: false, message: 'the writer is down', advice: 'Start it.' };
const healthOf = (...problems: Problem[]): HostHealth => ({
  problems,
  slowsUnshelves: problems.length > 0,
  preparesDisks: true,
});
const reporting = (host: string, ...problems: Problem[]) =>
  ({ peer: host, host, role: 'node', health: healthOf(...problems) }) as const;
/** Peer IDs are base58, which has no 0. */
const nameOf = (index: number): string => `n${String(index).replaceAll('0', 'o')}`;

function addHost(cluster: LocalCluster, name: string, options: HostOptions = {}) {
  const host = cluster.add(name, options);
  const counts = { updates: 0, notices: 0 };
  const { update, notice } = problemChannel;
  const counting = <T>(message: { encode(value: T): Uint8Array }, kind: keyof typeof counts) => ({
    ...message,
    encode(value: T) {
      counts[kind] += 1;
      return message.encode(value);
    },
  });
  const channel = { ...problemChannel, update: counting(update, 'updates'), notice: counting(notice, 'notices') };
  const reports = openProblemReports({
    tracker: { serve: (_, create) => host.tracker.serve(channel as never, create) },
    client: {
      current: () => host.client.current(),
      open: (_, listener) => host.client.open(channel as never, listener),
    },
  });
  host.start();
  const swarm = { members: () => [...host.client.members().values()] };
  const names = () => new Map(swarm.members().map(({ peer }) => [peer, peer]));
  const messages = () => clusterFindings(listReportingHosts(swarm, reports, names()), []).map(({ message }) => message);
  return { ...reports, counts, messages, kill: () => host.kill() };
}

test('every seeder knows the problems of every host, after a late start and a failover too', async () => {
  const cluster = createLocalCluster();
  const first = addHost(cluster, 'A', { role: 'seeder' });
  const node = addHost(cluster, 'c');
  first.publish(healthOf());
  node.publish(healthOf(WRITER));
  await cluster.clock.advance(5000);
  const second = addHost(cluster, 'B', { role: 'seeder' });
  second.publish(healthOf());
  await cluster.clock.advance(10_000);
  const expected = ['c reports: the writer is down'];
  expect([first.messages(), second.messages()]).toEqual([expected, expected]);
  expect(node.healthOf('A')).toBeUndefined();

  first.kill();
  await cluster.clock.advance(10_000);
  expect(second.messages()).toEqual(expected);
  node.publish(healthOf());
  await cluster.clock.advance(1000);
  expect(second.messages()).toEqual([]);
});

test('a change costs one update and one notice per seeder, and a steady cluster sends nothing', async () => {
  const cluster = createLocalCluster();
  const seeders = ['A', 'B'].map((name) => addHost(cluster, name, { role: 'seeder' }));
  const nodes = Array.from({ length: 100 }, (_, index) => addHost(cluster, nameOf(index + 1)));
  const hosts = [...seeders, ...nodes];
  for (const host of hosts) host.publish(healthOf());
  await cluster.clock.advance(10_000);
  const countAfter = async (health: HostHealth) => {
    for (const { counts } of hosts) Object.assign(counts, { updates: 0, notices: 0 });
    for (let tick = 0; tick < 3; tick += 1) {
      for (const node of nodes) node.publish(structuredClone(health));
      await cluster.clock.advance(5000);
    }
    const sum = (kind: 'updates' | 'notices'): number => hosts.reduce((all, { counts }) => all + counts[kind], 0);
    return [sum('updates'), sum('notices')];
  };
  expect(await countAfter(healthOf())).toEqual([0, 0]);
  expect(await countAfter(healthOf(WRITER))).toEqual([100, 200]);
  expect(await countAfter(healthOf(WRITER))).toEqual([0, 0]);
  for (const seeder of seeders) expect(seeder.messages()).toEqual([expect.stringMatching(/ and 90 more report: /)]);
});

test('a host sends no problems to a node that acts as the tracker', async () => {
  const cluster = createLocalCluster();
  addHost(cluster, 'A', { claimedRole: 'seeder', bootstrap: ['c'] as never[] });
  const node = addHost(cluster, 'c', { bootstrap: ['A'] as never[] });
  await cluster.clock.advance(8000);
  node.publish(healthOf(WRITER));
  await cluster.clock.advance(8000);
  expect(node.counts.updates).toBe(0);
});

test('a host that has not reported is not shown as healthy', async () => {
  const cluster = createLocalCluster();
  const seeder = addHost(cluster, 'A', { role: 'seeder' });
  cluster.add('c').start();
  await cluster.clock.advance(5000);
  expect(seeder.messages()).toEqual(['the health of 1 host is unknown, because no report has arrived: c']);
});

test('a host that has not reported yet does not change which snapshot forms are needed', () => {
  const prepares = healthOf();
  const downloads = { ...prepares, preparesDisks: false };
  expect(findSnapshotForms([prepares, undefined])).toEqual(new Set(['rawImage']));
  expect(findSnapshotForms([downloads, undefined])).toEqual(new Set(['file']));
  expect(findSnapshotForms([prepares, downloads])).toEqual(new Set(['file', 'rawImage']));
  expect(findSnapshotForms([undefined])).toEqual(new Set(['file', 'rawImage']));
});

test("a host's text arrives as one short line, and its errors survive the limit on problems", async () => {
  const cluster = createLocalCluster();
  const seeder = addHost(cluster, 'A', { role: 'seeder' });
  const text = `a\n\u001b[2J\u202e\u2028${'€'.repeat(9999)}`;
  const error = { cause: '__proto__', isError: true, message: text, advice: text };
  addHost(cluster, 'c').publish(healthOf(...Array.from({ length: 99 }, () => WRITER), error));
  await cluster.clock.advance(5000);
  const { problems = [] } = seeder.healthOf('c') ?? {};
  expect(problems).toHaveLength(MAX_PROBLEMS);
  expect(problems[0]?.message).toMatch(/^a {2}\[2J {2}€{492}$/);
  expect(clusterFindings([reporting('c', ...problems)], []).map(({ cause }) => cause)).toEqual(['other', 'writer']);
});

test('1,000 hosts with one problem take one line, in which a single host cannot place its own text', () => {
  const hosts = Array.from({ length: 1000 }, (_, index) => reporting(`c${index + 2}`, WRITER));
  const repeated = Array.from({ length: 15 }, () => ({ ...WRITER, message: 'forged' }));
  const odd = reporting('c1', ...repeated, { ...WRITER, advice: 'Forged.' });
  expect(clusterFindings([odd, ...hosts], [])).toMatchObject([
    {
      message: 'c1, c2, c3, c4, c5, c6, c7, c8, c9, c10 and 991 more report, for example on c2: the writer is down',
      advice: 'Start it.',
      hosts: { length: 1001 },
    },
    { message: 'c1 reports: the writer is down', advice: 'Forged.' },
  ]);
});

test('hosts that invent causes and fixes fill only a few lines, which still name all of them', () => {
  const hosts = Array.from({ length: 1000 }, (_, at) =>
    reporting(`c${at}`, { ...WRITER, cause: `${at}`, advice: `${at}` }),
  );
  expect(clusterFindings(hosts, []).map((finding) => finding.hosts?.length)).toEqual([996, 1, 1, 1, 1]);
});

test('an outage takes one line, although the hosts also report it', () => {
  const outages = findOutages({
    connected: [{ ...memberOf('c1'), host: 'c1', passthroughReason: 'cache' }],
    absent: [{ ...memberOf('s', 'zone', 'seeder'), host: 's' }],
    waiting: [],
  });
  const hosts = [reporting('c1', { ...WRITER, cause: 'cache', message: 'EIO' }, { ...WRITER, cause: 'bootstrap' })];
  expect(clusterFindings(hosts, outages).map(({ message }) => message)).toEqual([
    '1 seeder is offline: s',
    expect.stringMatching(/cache disk is failing: c1[.] c1 reports: EIO$/),
  ]);
  expect(findSlowHosts([...hosts, reporting('c2')], outages)).toEqual([{ peer: 'c1', host: 'c1' }]);
});
