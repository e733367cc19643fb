import { expect, test } from 'vitest';
import { htmlReport } from '../../src/run/reports.ts';
import { made, resultOf } from '../support/storm-results.ts';

const unshelved = (...ends: readonly (number | undefined)[]): ReturnType<typeof made>['unshelves'] =>
  ends.map((seconds, i) => ({ host: `h${i}`, image: 'image', startedSeconds: 1, seconds, cause: undefined }));

/** The corners of each line of the chart, as pairs of numbers. */
function linesOf(page: string): readonly (readonly (readonly number[])[])[] {
  return [...page.matchAll(/<polyline .*?points="(.*?)"/g)].map(([, points = '']) =>
    points.split(' ').map((point) => point.split(',').map(Number)),
  );
}

test('has the table, one line for each contestant that ran, and the explanation', () => {
  const quarry = made({ unshelves: unshelved(14, 10), explanation: ['h2 took 14.00 s: slow <link> & disk'] });
  const direct = made({ name: 'direct', unshelves: unshelved(27, undefined) });
  const page = htmlReport(resultOf(quarry, direct, { name: 'aria2', whyNot: 'aria2c is not installed' }));
  expect(page).toContain('<tr><th>quarry</th><td>2</td><td>15.20 s</td>');
  expect(page).toContain('quarry: h2 took 14.00 s: slow &lt;link&gt; &amp; disk');
  expect(page).toContain('aria2 did not run');
  expect(page).not.toMatch(/src=|href=|url\(/); // it loads nothing

  const [ofQuarry = [], ofDirect = [], ...more] = linesOf(page);
  expect(more).toEqual([]);
  expect([ofQuarry.length, ofDirect.length]).toEqual([5, 3]); // the start, and two corners for each finished unshelve
  const [[left = 0, bottom = 0] = [], [first = 0] = [], , , [last = 0, top = 0] = []] = ofQuarry;
  expect((first - left) / (last - left)).toBeCloseTo(11 / 15, 2);
  expect(ofDirect.at(-1)?.[1]).toBeCloseTo((bottom + top) / 2); // one of two
});

test('has a chart without lines if nothing was played', () => {
  const page = htmlReport({ ...resultOf({ name: 'quarry', whyNot: 'no' }), boundSeconds: 0 });
  expect(linesOf(page)).toEqual([]);
  expect(page.slice(page.indexOf('<svg'))).not.toMatch(/NaN|Infinity/);
});

test('says that a storm failed', () => {
  expect(htmlReport(resultOf(made()))).not.toContain('This storm failed');
  expect(htmlReport(resultOf(made({ wrongBytes: 1 })))).toContain('This storm failed');
});
