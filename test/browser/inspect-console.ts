import axe from 'axe-core';
import type { Page } from 'playwright-core';

/** The console's sections, as they appear in its URLs. */
export const SECTIONS = ['overview', 'hosts', 'images', 'shelved', 'downloads', 'limits', 'audit'] as const;

/** The color scheme and viewport width used to render a page. */
export interface Screen {
  readonly scheme: 'light' | 'dark';
  readonly widthPx: number;
}

export const SCREENS: readonly Screen[] = [
  { scheme: 'light', widthPx: 1280 },
  { scheme: 'dark', widthPx: 360 },
];

/** Navigates to a section of the console and waits until it has loaded. */
export async function showSection(page: Page, section: (typeof SECTIONS)[number]): Promise<void> {
  await page.evaluate(`location.hash = '#/${section}'`);
  await page.locator(`nav a[aria-current][href="#/${section}"]`).waitFor();
  // There may be several loading notices. `first()` is detached only when none remain.
  await page.locator('.notice.loading').first().waitFor({ state: 'detached' });
}

/** Returns the time in milliseconds from the start of navigation to the first contentful paint. */
export async function firstPaintMs(page: Page): Promise<number> {
  await page.locator('.tile-value').first().waitFor();
  // The element can be in the DOM before it has been painted, so wait for the paint entry.
  const painted = await page.waitForFunction<number>(
    "performance.getEntriesByName('first-contentful-paint')[0]?.startTime",
  );
  return await painted.jsonValue();
}

export interface Violation {
  readonly id: string;
  readonly impact: 'minor' | 'moderate' | 'serious' | 'critical' | null;
  readonly nodes: readonly { readonly html: string }[];
}

/** Runs all axe rules on the page in its current state and returns the accessibility violations. */
export async function axeViolations(page: Page): Promise<readonly Violation[]> {
  return await page.evaluate<readonly Violation[]>(
    `${axe.source};axe.run({preload:false}).then(({violations})=>violations)`,
  );
}

/** Lengthens every name in the API's responses, to a length that DNS allows for hosts and Glance for images. */
export async function lengthenNames(page: Page): Promise<void> {
  const domain = '.availability_zone_north.production.europe.cloud.example.org';
  const suffixes = new Map(
    Object.entries({ host: domain, name: 'w'.repeat(200), imageName: 'w'.repeat(200), zone: '_north_building_seven' }),
  );
  const lengthen = (key: string, value: unknown): unknown =>
    typeof value === 'string' ? value + (suffixes.get(key) ?? '') : value;
  await page.route('**/v1/**', async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: JSON.parse(await response.text(), lengthen) });
  });
}

/** Returns the labels of the tables whose columns do not all fit in the window. */
export function clippedTables(page: Page): Promise<readonly string[]> {
  return page.evaluate(
    "[...document.querySelectorAll('.scroll')].filter((each) => each.scrollWidth > each.clientWidth).map((each) => each.ariaLabel)",
  );
}
