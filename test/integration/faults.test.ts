// Injects faults into a cluster of real daemons, all at once. The status and doctor of both seeders, the console in a
// browser and a real Prometheus must each report the host, the cause and the fix, and be quiet before and afterwards.
import { chmod, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { showHealth } from '@quarry/daemon';
import { runInProcess } from '@quarry/rig';
import { startSite, type Site } from '@quarry/rig/openstack';
import type { Finding, HealthSummary } from '@quarry/summaries';
import { chromium } from 'playwright-core';
import { expect, onTestFinished, test, vi } from 'vitest';
import { CHROMIUM_LAUNCH } from '../../tools/chromium-launch.ts';
import { glancePackages } from '../glance/describe-with-glance.ts';
import { describeWith } from '../setup/describe-with.ts';
import { runOn, startFaultyHosts, type FaultyHosts } from './support/faulty-hosts.ts';
import { startPrometheus, type Alert } from './support/prometheus.ts';

interface Fault {
  readonly host: string;
  readonly cause: string;
  /** Matches the description in the status, doctor and the console. */
  readonly says: RegExp;
  /** Matches the fix there, and in the alert. */
  readonly fix: RegExp;
  /** Default: QuarryHostProblem. */
  readonly alert?: string;
  /** An alert from the host's own counters that must fire too. */
  readonly alsoFires?: string;
  inject(): unknown;
  repair(): unknown;
}

/** Faults are injected in this order, and repaired in the reverse order. */
function faultsOf(site: Site, { s1, s2, c1, c2, c3, c4, c5, addHost }: FaultyHosts): readonly Fault[] {
  const baseFiles = join(c3.instances, '_base', 'quarry');
  let c6: typeof c1;
  const shelveAndUnshelve = async (host: typeof c1): Promise<void> => await (await host.shelve())();
  return [
    {
      host: 'c2',
      cause: 'nova-bypass',
      says: /Nova is bypassing the gateway/,
      fix: /api_servers/,
      inject: () => c2.boot(site.glance.url),
      repair: () => c2.boot(),
    },
    {
      host: 'c1',
      cause: 'writer',
      says: /no response from quarry writer/,
      fix: /systemctl enable --now quarry-writer.socket/,
      inject: () => c1.writer().stop(),
      repair: () => c1.restartWriter(),
    },
    {
      host: 'c3',
      cause: 'nova-busy',
      says: /1 unshelve in the last hour should have been fast.*429/,
      fix: /check the load on the Nova API/,
      alsoFires: 'QuarrySlowUnshelves',
      async inject() {
        const unshelve = await c3.shelve();
        site.apiChanges.status = 429;
        await unshelve();
        site.apiChanges.status = undefined;
      },
      repair: () => shelveAndUnshelve(c3),
    },
    {
      host: 'c2',
      cause: 'upload',
      says: /a shelve or snapshot failed.*HTTP 502/,
      fix: /Check Glance, its load balancer and its store/,
      alsoFires: 'QuarryUploadsFailing',
      async inject() {
        c2.glance.fails = ({ method }) => method === 'PUT';
        await expect(c2.shelve()).rejects.toThrow();
        c2.glance.fails = () => false;
      },
      repair: () => c2.shelve(),
    },
    {
      host: 'c3',
      cause: 'base-files',
      says: /this daemon cannot use \S+_base\/quarry/,
      fix: /systemctl restart quarry-node/,
      inject: () => rename(baseFiles, `${baseFiles}.moved`),
      repair: () => rename(`${baseFiles}.moved`, baseFiles),
    },
    {
      host: 'c1',
      cause: 'key',
      says: /host[.]key/,
      fix: /readable/,
      inject: () => chmod(join(c1.directory, 'host.key'), 0o644),
      repair: () => chmod(join(c1.directory, 'host.key'), 0o600),
    },
    {
      host: 'c4',
      cause: 'nova-url',
      says: /is not version 2.1 of the Nova API/,
      fix: /Set nova.url/,
      inject: () => c4.restart('--unshelve-nova', `${site.novaUrl}/wrong`),
      repair: () => c4.restart(),
    },
    {
      host: 'c4',
      cause: 'clock',
      says: /clock is \d+ s behind/,
      fix: /chrony/,
      inject: () => void (c4.glance.skewMs = 3_600_000),
      repair: () => void (c4.glance.skewMs = 0),
    },
    {
      host: 'c6',
      cause: 'glance',
      says: /Glance at \S+ returns HTTP 503/,
      fix: /Check the Glance log/,
      inject: async () => void (c6 = await addHost('c6', { isGlanceDown: true })),
      async repair() {
        c6.glance.fails = () => false;
        await c6.run('doctor', '--quick'); // as the alert advises, instead of waiting a minute
      },
    },
    {
      host: 'c6',
      cause: 'approval',
      says: /awaiting approval/,
      fix: /quarry hosts approve HOST/,
      inject() {},
      repair: () => runOn(s1, 'hosts', 'approve', '--yes', 'c6'),
    },
    {
      host: 'c5',
      cause: 'offline',
      says: /1 host is offline/,
      fix: /quarry hosts remove HOST/,
      alert: 'QuarryHostAbsent',
      inject: () => c5.node().kill(),
      repair: () => c5.start(),
    },
    {
      host: 'c1',
      cause: 'paused',
      says: /is paused/,
      fix: /quarry resume/,
      inject: () => runOn(c1, 'pause'),
      repair: () => runOn(c1, 'resume'),
    },
    {
      host: 's2',
      cause: 'watch',
      says: /cannot list the origin's images/i,
      fix: /quarry watch now/,
      async inject() {
        s2.glance.fails = ({ url = '' }) => url.startsWith('/v2/images?') && !url.endsWith('?limit=1');
        await runInProcess(['watch', 'now', '--data', s2.directory]);
      },
      async repair() {
        s2.glance.fails = () => false;
        await runOn(s2, 'watch', 'now');
      },
    },
  ];
}

/** These depend on the machine that runs the test and on its load. */
const OF_MACHINE = [
  'disk-space',
  'file-system',
  'file-descriptors',
  'glance-slow',
  'QuarryDiskFull',
  'QuarryEventLoopLag',
];
const POLL = { timeout: 180_000, interval: 500 };

const problemsIn = (findings: readonly Finding[]): Finding[] =>
  findings.filter(({ level, check, cause = check }) => level !== 'ok' && !OF_MACHINE.includes(cause));
const keysOf = (findings: readonly Finding[], self: string): string[] =>
  problemsIn(findings)
    .flatMap(({ hosts = [{ host: self }], check, cause = check }) => hosts.map(({ host }) => `${host} ${cause}`))
    .sort();
const textsOf = (alerts: readonly Alert[]): string[] =>
  alerts
    .filter(({ labels }) => !OF_MACHINE.includes(labels.cause ?? labels.alertname ?? ''))
    .map(({ labels, annotations }) => [labels.alertname, ...Object.values(annotations)].join(' '));

function expectReported(where: string, entries: readonly string[], ...parts: readonly (string | RegExp)[]): void {
  const patterns = parts.map((part) => (typeof part === 'string' ? new RegExp(`\\b${part}\\b`) : part));
  const matching = entries.filter((entry) => patterns.every((pattern) => pattern.test(entry)));
  expect(matching, `${where} must report ${parts.join(', ')}:\n${entries.join('\n')}`).not.toEqual([]);
}

describeWith([...glancePackages, 'python3-nova', 'prometheus', 'chromium'], 'the health of a cluster', () => {
  test('every fault is reported with its host, cause and fix until it is repaired', { timeout: 900_000 }, async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const hosts = await startFaultyHosts(site);
    const { s1, s2, c1, c3, metrics } = hosts;
    const seeders = Object.entries({ s1, s2 });
    const prometheus = await startPrometheus(join(site.root, 'prometheus'), metrics);
    const browser = await chromium.launch(CHROMIUM_LAUNCH);
    onTestFinished(() => browser.close());
    const page = await browser.newPage();
    const { address } = JSON.parse(await runOn(s2, 'console', '--json')) as { address: string };
    const readConsole = async (): Promise<string[]> => {
      await page.goto('about:blank');
      await page.goto(address);
      await page.locator('summary', { hasText: 'checks passed' }).waitFor();
      const entries = await page.locator('ul.problems li').allInnerTexts();
      await page.goto('about:blank');
      return entries;
    };
    const readEntries = async ({ directory }: typeof s1, command: string): Promise<string[]> => {
      const { out } = await runInProcess([command, '--data', directory]);
      return out.replaceAll(/\s+/g, ' ').split(/ ?(?:warning: |ERROR:? |WARNING )/);
    };
    const expectProblems = async (expected: readonly string[]): Promise<void> => {
      for (const [name, seeder] of seeders) {
        const read = async () => keysOf((await seeder.member().client.call(showHealth)).findings, name);
        await expect.poll(read, POLL).toEqual(expected.toSorted());
      }
    };
    const expectQuiet = async (): Promise<void> => {
      await expectProblems([]);
      const { problems } = JSON.parse(await runOn(s1, 'status', '--json')) as { problems: HealthSummary['findings'] };
      expect(problemsIn(problems)).toEqual([]);
      const { findings } = await s2.member().client.call(showHealth);
      expect(await readConsole()).toHaveLength(findings.filter(({ level }) => level !== 'ok').length);
      expect(await runOn(s1, 'shelved')).toContain('can be unshelved without reading');
      await expect.poll(async () => textsOf(await prometheus.active()), POLL).toEqual([]);
    };

    // An ordinary day: boots, shelves and unshelves.
    await expectProblems([]);
    await expect.poll(prometheus.countScraped, POLL).toBe(metrics.size);
    await Promise.all([c1.boot(), c1.download(), c3.shelve().then((unshelve) => unshelve())]);
    await expectQuiet();
    expect(textsOf(prometheus.sent)).toEqual([]);

    const faults = faultsOf(site, hosts);
    for (const fault of faults) await fault.inject();
    await expectProblems(faults.map(({ host, cause }) => `${host} ${cause}`));
    const views: [where: string, self: string, entries: string[]][] = [['the console', 's2', await readConsole()]];
    for (const [name, seeder] of seeders) views.push([`status on ${name}`, name, await readEntries(seeder, 'status')]);
    views.push(['doctor on s1', 's1', await readEntries(s1, 'doctor')]);
    for (const { host, cause, says, fix, alert, alsoFires } of faults) {
      // A seeder lists its own problems without its name.
      for (const [where, self, entries] of views)
        expectReported(where, entries, ...(host === self ? [] : [host]), says, fix);
      const parts = alert ? [alert, host, fix] : ['QuarryHostProblem', host, cause, fix];
      await vi.waitFor(() => expectReported('Prometheus', textsOf(prometheus.sent), ...parts), POLL);
      if (alsoFires)
        await vi.waitFor(() => expectReported('Prometheus', textsOf(prometheus.sent), alsoFires, host), POLL);
    }
    const shelved = (await runOn(s1, 'shelved')).replaceAll(/\s+/g, ' ');
    expect(shelved).toContain('unshelves on c1, c2, c3, c4, c5 will be slow');

    for (const fault of faults.toReversed()) await fault.repair();
    await expectQuiet();
  });
});
