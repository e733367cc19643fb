// Takes the documentation's screenshots during a real load test (`npm run screenshots -- [load test arguments]`):
//
//   docs/console.png     the seeder's live console, once half of the unshelves have finished
//   docs/load-test.png   the load test report, which is also saved as load-test-report.html
//
// Requires root and Chromium. The browser runs only while it takes a screenshot, and is not a child of the load test,
// so its CPU time is not included in the results. If a screenshot fails, the old file is kept, the load test continues,
// and the exit code is 1.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { pathToFileURL } from 'node:url';
import { chromium } from 'playwright-core';
import { CHROMIUM_LAUNCH } from './chromium-launch.ts';

const root = join(import.meta.dirname, '..');
const report = join(root, 'load-test-report.html');
const TIMEOUT_MS = 90_000;
const NOTICE_MS = 30_000;

async function takeScreenshot(url: string, name: string): Promise<boolean> {
  try {
    const args = [...CHROMIUM_LAUNCH.args, '--disable-lcd-text']; // grayscale antialiasing yields smaller files
    await using browser = await chromium.launch({ ...CHROMIUM_LAUNCH, args, timeout: TIMEOUT_MS });
    const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, colorScheme: 'light' });
    page.setDefaultTimeout(TIMEOUT_MS);
    await page.goto(url);
    await page.locator('.chart.tall canvas').waitFor();
    // A busy daemon may miss a request, in which case the page displays a notice until the next request succeeds.
    await page
      .locator('.notice, header .failed')
      .first()
      .waitFor({ state: 'detached', timeout: NOTICE_MS })
      .catch(() => {
        console.error(`docs/${name} includes a notice because the daemon is responding slowly`);
      });
    await page.screenshot({ path: join(root, 'docs', name), fullPage: true });
    console.error(`Wrote docs/${name}`);
    return true;
  } catch (error) {
    console.error(`Cannot capture docs/${name}: ${String(error)}`);
    return false;
  }
}

await rm(report, { force: true });
const rush = ['--scenario', join(root, 'benchmarks/results/rush.toml'), '--until', 'disk', '--against', 'direct'];
const stormArgs = [join(root, 'packages/storm/src/main.ts'), ...rush, ...process.argv.slice(2), '--report', report];
const storm = spawn(process.execPath, [...process.execArgv, ...stormArgs], { stdio: ['ignore', 'inherit', 'pipe'] });
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => storm.kill(signal));
try {
  setPriority(-10); // Inherited by the browser, which 100 busy daemons would otherwise starve until the test is over.
} catch {
  // Not running as root, which the load test itself reports.
}
let url: string | undefined;
let watching: Promise<boolean> | undefined;
createInterface(storm.stderr).on('line', (line) => {
  console.error(line);
  url ??= /watch the storm at (\S+)/.exec(line)?.[1];
  const [, done, all] = /quarry: (\d+) of (\d+) unshelves are done/.exec(line) ?? [];
  if (url !== undefined && Number(done) >= Number(all) / 2) watching ??= takeScreenshot(url, 'console.png');
});
const [code] = (await once(storm, 'close')) as [number | null];
const hasConsole = (await watching) === true;
if (!hasConsole)
  console.error('docs/console.png was not updated: the load test must include a seeder and run for at least a minute.');
const hasReport = existsSync(report) && (await takeScreenshot(pathToFileURL(report).href, 'load-test.png'));
process.exitCode = code === 0 ? Number(!hasConsole || !hasReport) : (code ?? 1);
