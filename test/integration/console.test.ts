// Tests the console the way an operator uses it: in a real browser, at the URL that `quarry console` prints, on a
// seeder whose nodes are downloading.
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { buildReport } from '@quarry/console/build-report';
import { createCluster, until, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { loadTestReport } from '@quarry/storm';
import { methodResult, recorded, resultOf, unshelved } from '@quarry/storm/samples';
import { chromium } from 'playwright-core';
import type { Browser, BrowserContext, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { changeLimits, listImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { approveHosts, listHosts, removeHost } from '../../packages/daemon/src/features/hosts/api.ts';
import { showPins } from '../../packages/daemon/src/features/pins/api.ts';
import { CHROMIUM_LAUNCH } from '../../tools/chromium-launch.ts';
import { describeWithChromium } from '../browser/describe-with-chromium.ts';
import {
  axeViolations,
  clippedTables,
  firstPaintMs,
  lengthenNames,
  SECTIONS,
  showSection as show,
  SCREENS,
} from '../browser/inspect-console.ts';
import type { Screen } from '../browser/inspect-console.ts';
import { serveSampleConsole } from '../browser/sample-console.ts';
import type { SampleConsole } from '../browser/sample-console.ts';
import { diskBytes } from './support/disk-bytes.ts';

const IMAGE_BYTES = 24e6;
/** A download takes 20 minutes at this rate, so it stays in progress during all tests. */
const SLOW_BYTES_PER_SECOND = 20e3;
/** A browser expression for all controls that are visible and enabled. */
const CONTROLS = `[...document.querySelectorAll('a[href], button:enabled:not([tabindex="-1"]), input:enabled, select:enabled, summary, [tabindex="0"]')].filter((each) => each.checkVisibility())`;

/** A browser expression that is true if the hosts chart contains a pixel in the color used for data from peers. */
const HAS_PEER_COLOR = `{
  const canvas = document.querySelector('.chart.tall canvas');
  new Uint32Array(canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data.buffer).includes(0xffe9b456);
}`;

interface Inspection {
  readonly scrollsSideways: boolean;
  readonly faint: readonly string[];
}

let browser: Browser;
/** Shared by all tests, because Chromium takes two seconds to open a window. The console stores its token per tab. */
let context: BrowserContext;
let inspector: string;

/** Opens a page and runs a callback on it. Fails if the page logs errors or loads anything from another server. */
async function open<T>(
  {
    url,
    scheme = 'light',
    widthPx = 1280,
    expected = /^$/,
  }: Partial<Screen> & { readonly url: string; readonly expected?: RegExp },
  inspect: (page: Page) => Promise<T>,
): Promise<T> {
  const { origin } = new URL(url);
  const page = await context.newPage();
  await page.emulateMedia({ colorScheme: scheme });
  await page.setViewportSize({ width: widthPx, height: 800 });
  const complaints: string[] = [];
  page.on('console', (message) => complaints.push(`${message.type()}: ${message.text()}`));
  page.on('pageerror', (error) => complaints.push(String(error)));
  page.on('request', (request) => {
    if (!request.url().startsWith('data:') && new URL(request.url()).origin !== origin)
      complaints.push(`requested ${request.url()}`);
  });
  try {
    await page.goto(url);
    const seen = await inspect(page);
    expect(complaints.filter((complaint) => !expected.test(complaint))).toEqual([]);
    return seen;
  } finally {
    await page.close();
  }
}

describeWithChromium('the console', () => {
  beforeAll(async () => {
    inspector = await readFile(new URL('../browser/inspect-page.js', import.meta.url), 'utf8');
    browser = await chromium.launch(CHROMIUM_LAUNCH);
    context = await browser.newContext();
    context.setDefaultTimeout(120_000);
    await context.newPage(); // keeps the window open
  });
  afterAll(() => browser?.close());

  describe('a seeder with two nodes, one of which is downloading', () => {
    let cluster: Cluster;
    let seeder: Member;
    let fetching: Promise<unknown>;
    const stopFetching = new AbortController();
    const urls = { read: '', control: '', node: '' };

    /** Runs `quarry --json` with the named daemon's data directory, and returns the parsed output. */
    async function runJson(name: string, ...args: string[]): Promise<Readonly<Record<string, unknown>>> {
      const output = await cluster.run(...args, '--json', '--data', join(cluster.root, name));
      expect(output).toMatchObject({ code: 0 });
      return JSON.parse(output.out) as Readonly<Record<string, unknown>>;
    }

    beforeAll(async () => {
      cluster = await createCluster({ daemons: 'in-process' });
      const store = join(cluster.root, 'images');
      await mkdir(store);
      const random = createSeededRandom(4);
      for (const name of ['base', 'other']) await writeFile(join(store, name), diskBytes(random, IMAGE_BYTES));
      seeder = await cluster.startSeeder([store], [], { hasOwnProcess: true });
      for (const role of ['read', 'control'] as const)
        urls[role] = String((await runJson('seeder', 'console', '--name', role, '--role', role)).address);
      const joins = ['--bootstrap', seeder.address];
      const node = await cluster.startNode('node', [...joins, '--zone', 'rack-1']);
      const other = await cluster.startNode('other', [...joins, '--zone', 'rack-2']);
      for (const { client } of [node, other])
        await until(async () => (await client.call(showStatus)).swarm.members.some(({ peer }) => peer === seeder.id));
      await fetchImage(other.client, { image: 'base', destination: join(cluster.root, 'base.img') });
      await node.client.call(changeLimits, { downloadBytesPerSecond: SLOW_BYTES_PER_SECOND });
      let began = (): void => {};
      const beginning = new Promise<void>((resolve) => {
        began = resolve;
      });
      fetching = fetchImage(
        node.client,
        { image: 'other', destination: join(cluster.root, 'other.img') },
        { signal: stopFetching.signal, onProgress: ({ step }) => void (step === 'fetching' && began()) },
      ).catch(() => {});
      await beginning;
      await seeder.client.call(changeLimits, { originBytesPerSecond: 20e6 });
      urls.node = String((await runJson('node', 'console')).address);
    });
    afterAll(async () => {
      stopFetching.abort(new Error('the test is over'));
      await fetching;
      await cluster?.stop();
    });

    test('renders without sending requests to any server other than the daemon', async () => {
      expect(await open({ url: urls.read }, firstPaintMs)).toBeGreaterThan(0);
    });

    test("shows a seeder's hosts by name and zone, its images, and reads from Glance", async () => {
      await open({ url: urls.read }, async (page) => {
        expect(new URL(page.url()).hash).toBe('');
        await page.locator('header', { hasText: /seeder/i }).waitFor();
        await page.locator('text=limit: 19.1').waitFor();
        await page.getByRole('img', { name: /with Quarry: peak [1-9]/ }).waitFor();
        await page.locator('.verdict', { hasText: /Slowest host: .* done/ }).waitFor();
        await page.locator('summary', { hasText: 'checks passed' }).click();
        await page.locator('details code').first().waitFor();
        await show(page, 'hosts');
        for (const zone of ['rack-1', 'rack-2']) await page.locator('tbody tr', { hasText: zone }).waitFor();
        await show(page, 'images');
        await page.locator('tbody tr', { hasText: 'base' }).waitFor();
      });
    });

    test("shows a node's running download with its sources, and lists hosts without their groups", async () => {
      await open({ url: urls.node }, async (page) => {
        await show(page, 'downloads');
        const row = page.getByLabel('Running downloads').locator('tbody tr');
        await row.filter({ hasText: 'other' }).waitFor();
        await row.filter({ hasText: /seeders|other hosts/ }).waitFor();
        await show(page, 'hosts');
        await page.locator('tbody tr', { hasText: 'rack-1' }).waitFor();
        expect(await page.locator('thead').innerText()).not.toContain('Group');
      });
    });

    test("shows no savings on a node's own overview, because a node cannot know them", async () => {
      await open({ url: String((await runJson('other', 'console')).address) }, async (page) => {
        expect(await page.locator('.tile', { hasText: 'This week' }).innerText()).toContain('not measured');
      });
    });

    test('allows a token with the control role to set a limit, but not a token with the read role', async () => {
      await open({ url: urls.read }, async (page) => {
        await show(page, 'limits');
        await page.locator('text=is read-only').waitFor();
        expect(await page.locator('main input:enabled, main button:enabled').count()).toBe(0);
      });
      await open({ url: urls.control }, async (page) => {
        await show(page, 'limits');
        const field = page.locator('#originBytesPerSecond');
        await field.fill('fast');
        expect(await field.getAttribute('aria-invalid')).toBe('true');
        const mistakes = [
          ['origin-rate', 'originBytesPerSecond', '100 Mb/s', 'Write 100MB/s for bytes or 100Mbit/s for bits'],
          ['upload-rate', 'uploadBytesPerSecond', '5 kB/s', 'The minimum is 10kB/s'],
          ['origin-reads', 'originReads', '0', 'a positive integer or "unlimited"'],
        ] as const;
        for (const [flag, name, text, advice] of mistakes) {
          await page.locator(`#${name}`).fill(text);
          await page.locator(`#${name}-advice`, { hasText: advice }).waitFor();
          const { err } = await cluster.run('limits', `--${flag}`, text, '--data', join(cluster.root, 'seeder'));
          expect(err).toContain(advice);
        }
        await field.fill('80 Mbit/s');
        await field.press('Enter');
        await page.locator('.limit-now', { hasText: '9.54' }).waitFor();
        expect((await seeder.client.call(showStatus)).limits.originBytesPerSecond).toBe(10e6);
        const change = 'read rate from Glance: 19.1 MiB/s → 9.54 MiB/s';
        await show(page, 'audit');
        await page.getByText(change).waitFor();
        expect((await cluster.run('audit', '--data', join(cluster.root, 'seeder'))).out).toContain(change);
      });
    });

    test("pauses and resumes a seeder, and records the token's name in the audit log", async () => {
      await open({ url: urls.control }, async (page) => {
        const press = async (name: string): Promise<void> => {
          await show(page, 'hosts');
          await page.locator('tbody tr', { hasText: 'seeder' }).locator('button').click();
          await page.getByRole('button', { name, exact: true }).click();
          await page.locator('.notice.done').waitFor();
        };
        await press('Pause');
        await show(page, 'overview');
        await page.locator('text=This host is paused').waitFor();
        await press('Resume');
        await show(page, 'audit');
        const rows = page.locator('tbody tr');
        await rows.filter({ hasText: 'pause' }).first().waitFor();
        expect(await rows.filter({ hasText: 'resume' }).first().innerText()).toContain('control in the console');
      });
    });

    test('shows the stats and downloads that nodes report to a seeder they trust', async () => {
      await open({ url: urls.read }, async (page) => {
        await show(page, 'hosts');
        await page.locator('tbody tr', { hasText: 'rack-1' }).filter({ hasText: 'MiB' }).waitFor();
        await show(page, 'downloads');
        await page.getByLabel('Running downloads').locator('tbody tr', { hasText: 'other' }).waitFor();
        await page.getByLabel('Recent downloads').getByText('quarry fetch').first().waitFor();
        await page.getByLabel('Recent downloads').getByRole('button', { name: 'base', exact: true }).click();
        await page.locator('h4', { hasText: 'base on' }).waitFor();
        await page.locator('meter').first().waitFor();
      });
    });

    test('shows the join, approval and removal of a host in the host list and the audit log', async () => {
      const { token } = await runJson('seeder', 'join', '--show');
      const config = join(cluster.root, 'new.toml');
      await writeFile(config, '');
      await runJson('new', 'join', String(token), '--no-start', '--zone', 'rack-3', '--config', config);
      const peer = (await seeder.client.call(listHosts)).find(({ zone }) => zone === 'rack-3')?.peer ?? '';
      await open({ url: urls.control }, async (page) => {
        const expectRows = async (host: RegExp, event: string): Promise<void> => {
          await show(page, 'hosts');
          await page.locator('tbody tr', { hasText: 'rack-3' }).filter({ hasText: host }).waitFor();
          await show(page, 'audit');
          await page.getByText(`${peer.slice(-8)}) ${event}`).waitFor();
        };
        await expectRows(/waiting, offline.*never/, 'joined from 127.0.0.1');
        await seeder.client.call(approveHosts, { hosts: [peer], group: 'bank' });
        await expectRows(/bank/, 'was approved for group "bank"');
        await page.locator('td', { hasText: /^hosts: [^…]+; group: bank$/ }).waitFor();
        await seeder.client.call(removeHost, { host: peer });
        await expectRows(/removed/, 'was removed');
      });
    });

    test('shows the progress, target, expiration and host coverage of a prefetch', async () => {
      await runJson('seeder', 'prefetch', 'other', '--zone', 'rack-1', '--for', '1h', '--detach');
      await runJson('seeder', 'prefetch', 'base', '--zone', 'rack-2');
      const { pins } = await seeder.client.call(showPins);
      const expiry = new Date(pins.find(({ image }) => image === 'base')?.untilMs ?? 0);
      await open({ url: urls.read }, async (page) => {
        await show(page, 'images');
        const rows = page.locator('tbody tr');
        await rows
          .first()
          .filter({ hasText: /^other0 of 2(starting|\d+% downloaded)1 host in rack-1/ })
          .waitFor();
        await rows
          .last()
          .filter({ hasText: `base1 of 2complete1 host in rack-2${expiry.toLocaleDateString('sv')}` })
          .waitFor();
      });
    });

    test('deletes an image only after confirmation', async () => {
      await open({ url: urls.control }, async (page) => {
        const localBytes = async (): Promise<number | undefined> =>
          (await seeder.client.call(listImages)).find(({ image }) => image === 'base')?.localBytes;
        await show(page, 'images');
        await page.getByRole('button', { name: 'base', exact: true }).click();
        await page.locator('p', { hasText: /^Fully cached on 1 of 2 compute hosts/ }).waitFor();
        page.once('dialog', (dialog) => void dialog.dismiss());
        await page.getByRole('button', { name: 'Delete from this host' }).click();
        expect(await localBytes()).toBe(IMAGE_BYTES);
        page.once('dialog', (dialog) => void dialog.accept());
        await page.getByRole('button', { name: 'Delete from this host' }).click();
        await page.locator('text=Deleted base from this host').waitFor();
        expect(await localBytes()).not.toBe(IMAGE_BYTES);
        // The image was seeded from a file, so it has no hash by which a tombstone could identify it.
        page.once('dialog', (dialog) => void dialog.accept());
        await page.getByRole('button', { name: 'Delete from all hosts' }).click();
        await page
          .getByRole('status')
          .filter({ hasText: /Done on 3 hosts[^]*deleted 1 image/ })
          .waitFor();
      });
    });

    test('prompts for a token if it is missing or invalid', async () => {
      const [url = '', token = ''] = urls.read.split('#token=');
      // The browser logs every error response, even if the page handles it.
      await open({ url, expected: /status of 401/ }, async (page) => {
        await page.getByLabel('Token').fill('quarry_guess');
        await page.getByLabel('Token').press('Enter');
        await page.getByRole('alert').filter({ hasText: 'the token is invalid' }).waitFor();
        await page.getByLabel('Token').fill(token);
        await page.getByLabel('Token').press('Enter');
        await page.locator('.tile-value').first().waitFor();
      });
    });

    test('signs in with a pasted URL, whose token stops working after signing out', async () => {
      const address = String((await runJson('seeder', 'console')).address);
      await open({ url: new URL('/', address).href, expected: /status of 401/ }, async (page) => {
        const paste = async (text: string): Promise<void> => {
          await page.getByLabel('Token').fill(text);
          await page.getByLabel('Token').press('Enter');
        };
        await paste('http://127.0.0.1:9748/…');
        await page.getByRole('alert').filter({ hasText: 'contains no token' }).waitFor();
        await paste(address);
        await page.locator('.tile-value').first().waitFor();
        await page.getByRole('button', { name: 'Sign out' }).click();
        await paste(address);
        await page.getByRole('alert').filter({ hasText: 'the token is invalid' }).waitFor();
      });
    });

    test('says to run "quarry console" again after the seeder restarts, and opens the new URL', async () => {
      await open({ url: urls.read, expected: /ERR_(CONNECTION|EMPTY|INCOMPLETE)|status of 401/ }, async (page) => {
        await page.locator('header', { hasText: 'live' }).waitFor();
        await seeder.kill();
        seeder = await cluster.startSeeder([join(cluster.root, 'images')]);
        await page.getByRole('alert').filter({ hasText: 'run quarry console again' }).waitFor();
        await page.getByRole('button', { name: 'Sign out' }).click();
        await page.getByRole('alert').filter({ hasText: 'the daemon did not confirm it' }).waitFor();
        await page.goto(String((await runJson('seeder', 'console')).address));
        await page.locator('header', { hasText: 'live' }).waitFor();
      });
    });
  });

  describe('a cluster with 1,000 members and 5,000 images', () => {
    let sample: SampleConsole;
    beforeAll(async () => {
      sample = await serveSampleConsole({ members: 1000, images: 5000, transfers: 40, fetches: 200, mayControl: true });
      await open({ url: sample.url }, async (page) => await page.locator('.tile-value').first().waitFor());
    });
    afterAll(() => sample?.close());

    test.for(SCREENS)('has no axe violations and no horizontal scrolling: $scheme, $widthPx px', async (screen) => {
      await open({ url: sample.url, ...screen }, async (page) => {
        for (const section of SECTIONS) {
          await show(page, section);
          if (section === 'hosts' || section === 'images') await page.locator('tbody button').first().click();
          const { scrollsSideways, faint } = await page.evaluate<Inspection>(inspector);
          expect({ section, scrollsSideways, faint }).toEqual({ section, scrollsSideways: false, faint: [] });
          const found = await axeViolations(page);
          expect(
            found.map(({ id, impact, nodes }) => `${impact} ${id}: ${nodes[0]?.html}`),
            section,
          ).toEqual([]);
        }
      });
    });

    test.for(SCREENS)("opens a row's details in view, below the row: $widthPx px", async (screen) => {
      await open({ url: sample.url, ...screen }, async (page) => {
        for (const section of ['hosts', 'images', 'downloads'] as const) {
          await show(page, section);
          const button = page.locator('tbody button').nth(60);
          await button.evaluate((element) => element.scrollIntoView({ block: 'end' }));
          await button.click();
          await page.locator('.notice.loading').waitFor({ state: 'detached' });
          const isInView = async (): Promise<boolean> => {
            const box = await page.locator('tr.chosen + tr .card').boundingBox();
            return (
              box !== null &&
              box.y >= 0 &&
              box.y + Math.min(box.height, 700) <= 800 &&
              box.x + box.width <= screen.widthPx
            );
          };
          await expect.poll(isInView, { message: section }).toBe(true);
        }
      });
    });

    test("keeps a download's details open after it has dropped out of the list", async () => {
      await open({ url: sample.url }, async (page) => {
        await show(page, 'downloads');
        await page.locator('tbody button').first().click();
        await page.route('**/cluster-fetches', (route) => route.fulfill({ json: [] }));
        await page.getByText('0 of 0').waitFor();
        await page.locator('tr.chosen + tr meter').first().waitFor();
      });
    });

    test('shows every column on a laptop, and fits the page on a phone, when names are long', async () => {
      await open({ url: sample.url }, async (page) => {
        await lengthenNames(page);
        await page.reload();
        await page.locator('header', { hasText: 'example.org' }).waitFor();
        for (const section of SECTIONS) {
          await page.setViewportSize({ width: 1280, height: 800 });
          await show(page, section);
          expect(await clippedTables(page), section).toEqual([]);
          await page.setViewportSize({ width: 360, height: 800 });
          // Charts shrink only after the next frame.
          const excessPx = (): Promise<number> => page.evaluate('document.documentElement.scrollWidth - innerWidth');
          await expect.poll(excessPx, { message: section }).toBeLessThanOrEqual(0);
        }
        await page.unrouteAll({ behavior: 'ignoreErrors' });
      });
    });

    test('renders only part of a long list, and searches the rows that are not rendered', async () => {
      await open({ url: sample.url }, async (page) => {
        await show(page, 'images');
        await page.locator('tbody tr').first().waitFor();
        expect(await page.evaluate<number>("document.querySelectorAll('*').length")).toBeLessThan(1600);
        await page.getByLabel('Search').fill('debian-13-generic-4995');
        await expect.poll(() => page.locator('tbody tr').count()).toBe(1);
      });
    });

    test('makes every control reachable with the Tab key', async () => {
      await open({ url: sample.url }, async (page) => {
        for (const section of SECTIONS) {
          await show(page, section);
          await page.evaluate('document.activeElement?.blur(); scrollTo(0, 0)');
          const wanted = await page.evaluate<number>(`${CONTROLS}.length`);
          await page.evaluate('globalThis.reached = new Set()');
          for (let press = 0; press < wanted + 15; press += 1) {
            await page.keyboard.press('Tab');
            await page.evaluate('document.activeElement !== document.body && reached.add(document.activeElement)');
          }
          const missed = await page.evaluate<readonly string[]>(
            `${CONTROLS}.filter((each) => !reached.has(each)).map((each) => each.outerHTML.slice(0, 80))`,
          );
          expect({ section, missed }).toEqual({ section, missed: [] });
        }
      });
    });
  });

  test.for([1, 20, 300])(
    'fits the overview for %i hosts in the window, with the verdict, the slowest host and snapshot readiness',
    async (hosts) => {
      const sample = await serveSampleConsole({
        members: 3,
        hosts,
        images: 1,
        transfers: 1,
        fetches: 1,
        mayControl: false,
      });
      onTestFinished(() => sample.close());
      await open({ url: sample.url }, async (page) => {
        await page.locator('summary', { hasText: '2 checks passed' }).waitFor();
        expect(await page.locator('.verdict').innerText()).toMatch(
          /^The store is not the bottleneck.*of its limit\.\s+Slowest host: compute-0 .* slow disk on this host\.\s+340 of 500 snapshots .* would read 3\.13\sTiB\.$/,
        );
        expect(await page.evaluate<number>('document.body.scrollHeight')).toBeLessThanOrEqual(900);
        await expect.poll(() => page.evaluate<boolean>(HAS_PEER_COLOR)).toBe(true);
      });
    },
  );

  test('replays a load test from a single-file report, and escapes HTML in its text', async () => {
    const hostile = '</script><!--<img src=//example.org onerror=alert(1)>';
    const unshelves = unshelved(14, 10).map((each) => ({ ...each, cause: hostile }));
    const result = resultOf(methodResult({ unshelves }), methodResult({ name: 'direct', makespanSeconds: 30.4 }));
    const recordings = new Map(Object.entries({ quarry: recorded(15, 2.4e6), direct: recorded(30, 2.4e6) }));
    const directory = await mkdtemp(join(tmpdir(), 'quarry-report-'));
    onTestFinished(() => rm(directory, { recursive: true }));
    const file = join(directory, 'report.html');
    await writeFile(file, await buildReport(loadTestReport({ ...result, about: hostile }, Infinity, recordings)));
    await open({ url: pathToFileURL(file).href }, async (page) => {
      const verdict = await page.locator('.verdict').innerText();
      for (const text of ['The store was the bottleneck', 'Slowest host: h0', hostile]) expect(verdict).toContain(text);
      await page.getByText('2.0x as fast').waitFor();
      await page.getByRole('img', { name: /; without Quarry: peak/ }).waitFor();
      await page.getByRole('slider').fill('0');
      await page.getByText('slow host h1').waitFor();
      await expect.poll(() => page.evaluate<boolean>(HAS_PEER_COLOR)).toBe(true);
      expect((await axeViolations(page)).map(({ id }) => id)).toEqual([]);
    });
  });

  test('shows the last data with its timestamp while the daemon is down, and then reconnects', async () => {
    const settings = { members: 3, images: 3, transfers: 1, fetches: 2, mayControl: false };
    const first = await serveSampleConsole(settings);
    const { url } = first;
    const page = await context.newPage();
    try {
      await page.goto(url);
      await page.locator('.tile-value').first().waitFor();
      // The header makes its own request, which may complete after those of the tiles.
      await page.locator('header', { hasText: 'live' }).waitFor();
      await first.close();
      await page.locator('text=No response. Data from').waitFor();
      expect(await page.locator('.verdict').innerText()).toContain('compute-0');
      const again = await serveSampleConsole({ ...settings, port: Number(new URL(url).port) });
      try {
        const live = page.locator('header', { hasText: 'live' });
        // The page also retries automatically. If it reconnects first, the button disappears.
        await Promise.race([page.getByRole('button', { name: 'Retry now' }).click(), live.waitFor()]);
        await live.waitFor();
      } finally {
        await again.close();
      }
    } finally {
      await page.close();
    }
  });
});
