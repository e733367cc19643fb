// Answers a ticket about an instance from the command line and in a real browser, with real Nova and Glance code.
import { runInProcess } from '@quarry/rig';
import { startSite } from '@quarry/rig/openstack';
import { summaryPaths } from '@quarry/summaries';
import type { DownloadExplanation, InstanceHistory, ShelvedSnapshot, UnreadySnapshot } from '@quarry/summaries';
import { chromium, type Page } from 'playwright-core';
import { expect, onTestFinished, test } from 'vitest';
import { query } from '../../packages/daemon/src/control/control-call.ts';
import { CHROMIUM_LAUNCH } from '../../tools/chromium-launch.ts';
import { axeViolations, showSection } from '../browser/inspect-console.ts';
import { glancePackages } from '../glance/describe-with-glance.ts';
import { describeWith } from '../setup/describe-with.ts';
import { expectPrepared, publishBase, shelveInstance } from './support/site-steps.ts';

const LONG_POLL = { timeout: 90_000, interval: 500 };

const runOn = ({ directory }: { readonly directory: string }, ...args: string[]) =>
  runInProcess([...args, '--data', directory]);

async function jsonOn<Result>(daemon: { readonly directory: string }, ...args: string[]): Promise<Result> {
  const outcome = await runOn(daemon, ...args, '--json');
  expect(outcome).toMatchObject({ code: 0, err: '' });
  return JSON.parse(outcome.out) as Result;
}

const eventsOf = ({ snapshots }: InstanceHistory): string[] =>
  snapshots.flatMap(({ events }) => events.map(({ kind, node, result }) => `${kind} ${node} ${result}`));

async function openConsole(seeder: { readonly directory: string }): Promise<Page> {
  const browser = await chromium.launch(CHROMIUM_LAUNCH);
  onTestFinished(() => browser.close());
  const page = await browser.newPage();
  await page.goto((await jsonOn<{ address: string }>(seeder, 'console')).address);
  return page;
}

describeWith([...glancePackages, 'python3-nova', 'chromium'], 'the history of an instance', () => {
  test('outlives the snapshot and the daemons, and is the same in the command and the console', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const seeder = await site.startSeeder();
    const [first, second, stock] = await Promise.all([
      site.startHost('first'),
      site.startHost('second', { launch: { hasOwnProcess: true } }),
      site.createStockHost(),
    ]);
    const [one, two] = [first.node().id, second.node().id];
    const explain = (what: string) => jsonOn<InstanceHistory & Partial<DownloadExplanation>>(seeder, 'explain', what);
    const base = await publishBase(site);
    await seeder.seed(base.id, { getsRawImage: true });
    const snapshot = await shelveInstance(site, first, base);
    const { id, instance } = snapshot;
    await expect.poll(() => second.countCompleteReplicas(), LONG_POLL).toBe(1);
    const { snapshots } = await jsonOn<{ snapshots: ShelvedSnapshot[] }>(seeder, 'shelved');
    expect(snapshots).toMatchObject([{ image: id, instance }]);
    expect((await runOn(seeder, 'shelved', '--all')).out).toContain(`${id}  ${instance}`);
    expect(await runOn(first.node(), 'pin', id.toUpperCase())).toMatchObject({ code: 0 });
    expect(await runOn(first.node(), 'pin', '--remove', id.slice(0, 13).toUpperCase())).toMatchObject({ code: 0 });

    await expectPrepared(site, second, snapshot);
    const deletion = { method: 'DELETE', headers: { 'x-auth-token': 'any' } };
    expect((await fetch(`${second.node().url}/v2/images/${id}`, deletion)).status).toBe(204);
    await expect.poll(async () => eventsOf(await explain(instance)), LONG_POLL).toContain(`replica ${two} removed`);
    await Promise.all([seeder.kill('SIGTERM'), first.node().kill('SIGTERM'), second.node().kill('SIGKILL')]);
    await Promise.all([seeder.start(), first.start(), second.start()]);
    await expect
      .poll(async () => (await runOn(seeder, 'explain', instance, '--json')).out, LONG_POLL)
      .toContain('"unreachable":[]');

    const history = await explain(instance.toUpperCase());
    expect(history).toMatchObject({ instance, via: 'unshelve', node: two, image: id, notes: [] });
    const steps = [`shelve ${one} ok`, `replica ${two} ok`, `unshelve ${two} ok`];
    expect(eventsOf(history).filter((event) => steps.includes(event))).toEqual(steps);
    const requests = history.snapshots.flatMap(({ events }) => events.flatMap(({ requestId }) => requestId ?? []));
    expect(requests).toEqual([expect.stringMatching(/^req-/), expect.stringMatching(/^req-/)]);
    for (const what of [...requests.map((request) => request.toUpperCase()), id.toUpperCase(), 'web-shelved'])
      expect(await explain(what), what).toEqual(history);

    // Another instance has the same name. Nothing has cached its snapshot, and the seeder is not allowed to read it.
    const other = await shelveInstance(site, stock, base);
    const headers = { 'x-auth-token': 'any', 'content-type': 'application/openstack-images-v2.1-json-patch' };
    const body = JSON.stringify([{ op: 'replace', path: '/owner', value: 'tenant' }]);
    expect((await fetch(`${first.node().url}/v2/images/${other.id}`, { method: 'PATCH', headers, body })).status).toBe(
      200,
    );
    await runOn(seeder, 'watch', 'now');
    const listUnready = () => seeder.member().client.call(query<UnreadySnapshot[]>(summaryPaths.unready));
    await expect.poll(listUnready, LONG_POLL).toMatchObject([{ image: other.id }]);
    expect((await runOn(seeder, 'shelved')).out).toContain(`${other.id}  ${other.instance}  tenant`);
    expect(await explain(other.instance)).toMatchObject({ instance: other.instance, project: 'tenant' });
    const ambiguous = await runOn(seeder, 'explain', 'web-shelved');
    expect(ambiguous.code).toBe(2);
    for (const each of [instance, other.instance]) expect(ambiguous.err).toContain(`instance ${each}`);

    const page = await openConsole(seeder);
    await showSection(page, 'shelved');
    const rows = page.getByRole('group', { name: 'Snapshots that are not ready' }).locator('tbody > tr');
    await page.getByLabel('Search').fill(instance);
    await expect.poll(() => rows.count()).toBe(0);
    await page.getByLabel('Search').fill(other.instance.toUpperCase());
    await expect
      .poll(() => rows.allTextContents())
      .toEqual([expect.stringContaining(`${other.id}${other.instance}tenant`)]);
    await rows.getByRole('button').click();
    await page.getByText('The snapshot is not ready').waitFor();
    await page.getByLabel('Instance UUID').fill(instance);
    await page.keyboard.press('Enter');
    const shown = page.getByRole('region', { name: 'Instance history' }).getByRole('listitem');
    const events = history.snapshots.flatMap((each) => each.events);
    await expect
      .poll(() => shown.allTextContents(), LONG_POLL)
      .toEqual(events.map(({ kind, host }) => expect.stringContaining(`${kind} on ${host}`)));
    expect(await axeViolations(page)).toEqual([]);

    await showSection(page, 'downloads');
    const host = events.find(({ kind }) => kind === 'unshelve')?.host ?? '';
    const row = page.getByRole('row').filter({ hasText: 'fast unshelve' }).filter({ hasText: host });
    await row.waitFor();
    await second.node().kill();
    await page.getByText(`Offline: ${host}.`).waitFor({ timeout: LONG_POLL.timeout });
    await row.getByRole('button').click();
    await page.getByText('This host is offline').waitFor();
    const { out } = await runOn(seeder, 'explain', instance);
    expect(out).toContain(`1 host could not be asked: ${host} (offline)`);
    expect(out).toMatch(/Z +shelve .* uploaded .* to Glance/);
    expect((await runOn(seeder, 'explain', `${instance}@${host}`)).err).toContain('is not connected');

    const named = await shelveInstance(site, stock, base, { name: 'anna@lab-shelved' });
    await runOn(seeder, 'watch', 'now');
    await expect
      .poll(async () => (await runOn(seeder, 'explain', 'anna@lab-shelved')).out, LONG_POLL)
      .toContain(named.instance);
  }, 400_000);
});
