// Takes the pictures of the documentation from a real storm (`npm run pictures -- [arguments of the storm]`):
//
//   docs/console.png   the live console of the seeder, in the middle of the storm
//   docs/storm.png     the report of the storm, which is also in storm-report.html
//
// Needs root and Chromium. The browser runs only for a picture, and is no child of the storm, so that the storm does
// not count its processor time. If a picture fails, the old one stays, the storm continues, and the exit code is 1.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { chromium } from 'playwright-core';
import { summaryPaths } from '@quarry/summaries';
import type { Overview } from '@quarry/summaries';
import { CHROMIUM_LAUNCH } from '../test/browser/chromium-launch.ts';

const root = join(import.meta.dirname, '..');
const report = join(root, 'storm-report.html');
const POLL_MS = 2000;
const TIMEOUT_MS = 90_000;
const NOTICE_MS = 30_000;
/** The browser starts when hosts have this part of their data. It needs some seconds, so this is less than half. */
const PROGRESS = 0.35;
/** Minimum duration of the storm before the picture, so that the chart of the store has a line. */
const MIN_ELAPSED_MS = 8000;

async function takePicture(url: string, name: string): Promise<boolean> {
  try {
    const args = [...CHROMIUM_LAUNCH.args, '--disable-lcd-text']; // grey edges of letters make smaller files
    await using browser = await chromium.launch({ ...CHROMIUM_LAUNCH, args, timeout: TIMEOUT_MS });
    const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, colorScheme: 'light' });
    page.setDefaultTimeout(TIMEOUT_MS);
    await page.goto(url);
    await page.locator('.chart.tall canvas').waitFor();
    // A busy daemon may miss a request. The page then has a notice until the next one succeeds.
    await page
      .locator('.notice, header .failed')
      .first()
      .waitFor({ state: 'detached', timeout: NOTICE_MS })
      .catch(() => {
        console.error(`docs/${name} shows a notice: the daemon answers slowly`);
      });
    await page.screenshot({ path: join(root, 'docs', name), fullPage: true });
    console.error(`Wrote docs/${name}`);
    return true;
  } catch (error) {
    console.error(`Cannot take docs/${name}: ${String(error)}`);
    return false;
  }
}

function isInTheMiddle({ hosts }: Overview): boolean {
  const running = hosts.filter(({ downloads }) => downloads.running > 0);
  let [received, needed] = [0, 0];
  for (const { totalBytes, bytesBySource } of hosts) {
    received += bytesBySource.peer + bytesBySource.seeder + bytesBySource.origin;
    needed += totalBytes - bytesBySource.local;
  }
  const isAdvanced = received >= PROGRESS * needed || running.length < 0.9 * hosts.length;
  // Hosts learn what they need only from the manifests.
  const hasBegun = hosts.filter(({ bytesBySource }) => bytesBySource.peer > 0).length > hosts.length / 2;
  return hasBegun && isAdvanced && running.some(({ elapsedMs }) => elapsedMs >= MIN_ELAPSED_MS);
}

async function watch(url: string, signal: AbortSignal): Promise<boolean> {
  while (!signal.aborted) {
    const overview = await fetch(new URL(summaryPaths.overview, url), { signal })
      .then(async (response) => (response.ok ? ((await response.json()) as Overview) : undefined))
      .catch(() => undefined);
    if (overview && isInTheMiddle(overview) && (await takePicture(url, 'console.png'))) return true;
    await sleep(POLL_MS);
  }
  return false;
}

await rm(report, { force: true });
const words = [join(root, 'packages/storm/src/main.ts'), ...process.argv.slice(2), '--report', report];
const storm = spawn(process.execPath, [...process.execArgv, ...words], { stdio: ['ignore', 'inherit', 'pipe'] });
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => storm.kill(signal));
try {
  setPriority(-10); // The browser inherits this. Among a hundred busy daemons it would otherwise miss the storm.
} catch {
  // without root the storm reports the problem
}
const ended = new AbortController();
let watching: Promise<boolean> | undefined;
createInterface(storm.stderr).on('line', (line) => {
  console.error(line);
  const url = /watch the storm at (\S+)/.exec(line)?.[1];
  if (url !== undefined) watching ??= watch(url, ended.signal);
});
const [code] = (await once(storm, 'close')) as [number | null];
ended.abort();
const hasConsole = (await watching) === true;
if (!hasConsole) console.error('docs/console.png is not new: the storm needs a seeder, and must last 20 s or more.');
const hasReport = existsSync(report) && (await takePicture(pathToFileURL(report).href, 'storm.png'));
process.exitCode = code === 0 ? Number(!hasConsole || !hasReport) : (code ?? 1);
