import axe from 'axe-core';
import type { Page } from 'playwright-core';

/** As the addresses of the console's sections name them. */
export const SECTIONS = ['overview', 'hosts', 'images', 'shelved', 'downloads', 'limits', 'audit'] as const;

/** How a page is looked at. */
export interface Screen {
  readonly scheme: 'light' | 'dark';
  readonly widthPx: number;
}

export const SCREENS: readonly Screen[] = [
  { scheme: 'light', widthPx: 1280 },
  { scheme: 'dark', widthPx: 360 },
];

/** Resolves when the section has something to show. */
export async function showSection(page: Page, section: (typeof SECTIONS)[number]): Promise<void> {
  await page.evaluate(`location.hash = '#/${section}'`);
  await page.locator(`nav a[aria-current][href="#/${section}"]`).waitFor();
  // there may be several: the first is gone when none is left
  await page.locator('.notice.loading').first().waitFor({ state: 'detached' });
}

/** Milliseconds from the beginning of the request to the first content on the screen. */
export async function firstPaintMs(page: Page): Promise<number> {
  await page.locator('.tile-value').first().waitFor();
  // what is in the document has not been painted yet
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

/** The violations that axe reports for the page in its current state, with all rules. */
export async function axeViolations(page: Page): Promise<readonly Violation[]> {
  return await page.evaluate<readonly Violation[]>(
    `${axe.source};axe.run({preload:false}).then(({violations})=>violations)`,
  );
}
