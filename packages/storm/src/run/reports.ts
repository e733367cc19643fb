import { formatBytes } from '@quarry/runtime';
import { isGood } from './storm-result.ts';
import type { ContestantResult, StormResult } from './storm-result.ts';

/** If less of the machine is idle, the processors may have been the limit instead of the network. */
const IDLE_LIMIT_PERCENT = 15;

export function textReport(result: StormResult): string {
  return [...factLines(result), '', table(tableRows(result)), '', ...remarkLines(result)].join('\n').trimEnd();
}

/** What was played. */
function factLines(result: StormResult): readonly string[] {
  const { count, smallest, largest } = result.imageBytes;
  const sizes = smallest === largest ? formatBytes(smallest) : `${formatBytes(smallest)} to ${formatBytes(largest)}`;
  return [
    `${result.scenario}, seed ${result.seed}: ${result.about}`,
    `${result.hosts} hosts at ${linkText(result.linkBytesPerSecond)}, the origin at ${linkText(result.originBytesPerSecond)}; ${count} images of ${sizes}`,
    `bound T* = ${seconds(result.boundSeconds)}, by ${result.boundBy}`,
  ];
}

/** The headings, the simulator, and each contestant that ran. */
function tableRows(result: StormResult): readonly (readonly string[])[] {
  const ran = result.contestants.filter((contestant) => 'finished' in contestant);
  return [headings, simulatedRow(result), ...ran.map(row)];
}

/** The explanation of the result. Each line begins with the name of a contestant. */
function remarkLines({ contestants }: StormResult): readonly string[] {
  const ran = contestants.filter((contestant) => 'finished' in contestant);
  const skipped = contestants.filter((contestant) => 'whyNot' in contestant);
  return [
    ...ran.flatMap((contestant) => remarks(contestant).map((text) => `${contestant.name}: ${text}`)),
    ...skipped.map(({ name, whyNot }) => `${name} did not run: ${whyNot}`),
  ];
}

const headings = [
  '',
  'finished',
  'makespan',
  '/ T*',
  'p50',
  'p99',
  'origin',
  '× unique',
  'wrong',
  'CPU s/GB',
  'host memory',
  'idle',
];

function row(contestant: ContestantResult): string[] {
  const { finished, expectedToFinish } = contestant;
  return [
    contestant.name,
    finished === expectedToFinish ? String(finished) : `${finished} of ${expectedToFinish}`,
    seconds(contestant.makespanSeconds),
    contestant.ratio.toFixed(2),
    seconds(contestant.p50Seconds),
    seconds(contestant.p99Seconds),
    formatBytes(contestant.originBytes),
    contestant.originAmplification > 0 ? contestant.originAmplification.toFixed(2) : '–',
    String(contestant.wrongBytes),
    contestant.cpuSecondsPerGb.toFixed(1),
    `${contestant.peakRssMiB.toFixed(0)} MiB`,
    `${contestant.cpuIdlePercent.toFixed(0)} %`,
  ];
}

function simulatedRow({ simulated, boundSeconds }: StormResult): string[] {
  const { makespanSeconds, p50Seconds, p99Seconds, originBytes } = simulated;
  return [
    '(simulated)',
    '',
    seconds(makespanSeconds),
    (makespanSeconds / boundSeconds).toFixed(2),
    seconds(p50Seconds),
    seconds(p99Seconds),
    formatBytes(originBytes),
  ];
}

function remarks({ about, failures, cpuIdlePercent, sources, explanation, notes }: ContestantResult): string[] {
  const expected = failures.filter(({ isExpected }) => isExpected);
  const [first] = expected;
  const total = Object.values(sources ?? {}).reduce((sum, bytes) => sum + bytes, 0);
  const part = (bytes: number): string => `${((100 * bytes) / total).toFixed(1)} %`;
  return [
    about,
    ...(first
      ? [`${expected.length} unshelves had to finish, but failed; the first, on host ${first.host}: ${first.failure}`]
      : []),
    ...(cpuIdlePercent < IDLE_LIMIT_PERCENT
      ? [
          `the machine was the limit (${cpuIdlePercent.toFixed(0)} % of its CPU idle). It may be faster with more cores.`,
        ]
      : []),
    ...(sources && total > 0
      ? [
          `the data came from the disks of the hosts ${part(sources.local)}, peers ${part(sources.peer)}, seeders ${part(sources.seeder)}, Glance ${part(sources.origin)}`,
        ]
      : []),
    ...explanation,
    ...notes,
  ];
}

function table(rows: readonly (readonly string[])[]): string {
  const widths = headings.map((_, column) => Math.max(...rows.map((cells) => (cells[column] ?? '').length)));
  return rows
    .map((cells) =>
      cells
        .map((cell, i) => (i === 0 ? cell.padEnd(widths[i] ?? 0) : cell.padStart(widths[i] ?? 0)))
        .join('  ')
        .trimEnd(),
    )
    .join('\n');
}

function seconds(value: number): string {
  return `${value.toFixed(value < 100 ? 2 : 0)} s`;
}

function linkText(bytesPerSecond: number): string {
  return bytesPerSecond < Infinity ? `${Number(((bytesPerSecond * 8) / 1e6).toPrecision(4))} Mbit/s` : 'no limit';
}

/** Have a contrast of at least 3 on white and on dark grey. */
const COLOURS = ['#2f86bd', '#c65d21', '#1a8f6c', '#b0539b'];

const STYLE = `
:root { color-scheme: light dark }
body { font: 16px/1.5 system-ui, sans-serif; max-width: 1000px; margin: auto; padding: 24px 12px }
h1 { font-size: 1.6rem } h2 { font-size: 1.2rem; margin-top: 2em }
.scroll { overflow-x: auto }
table { border-collapse: collapse; font-size: 0.85rem; font-variant-numeric: tabular-nums }
th, td { padding: 5px 8px; text-align: right; white-space: nowrap; border-bottom: 1px solid #8886 }
th:first-child { text-align: left }
svg { width: 100%; fill: currentColor; font-size: 12px }
polyline { fill: none; stroke-width: 2 }
.grid { stroke: #8886 } .bound { stroke: currentColor; stroke-dasharray: 6 4 }
.key { display: inline-block; width: 1.5em; height: 3px; margin: 0 0.4em 0 1em; vertical-align: middle }`;

/** The result of a storm as one HTML page that loads nothing from elsewhere. */
export function htmlReport(result: StormResult): string {
  const ran = result.contestants.filter((contestant) => 'finished' in contestant);
  const title = escaped(`Storm: ${result.scenario}, ${result.hosts} hosts`);
  const [headings = [], ...rows] = tableRows(result);
  const cells = ([name = '', ...values]: readonly string[], tag: 'th' | 'td'): string =>
    `<tr><th>${escaped(name)}</th>${headings
      .slice(1)
      .map((_, i) => `<${tag}>${escaped(values[i] ?? '')}</${tag}>`)
      .join('')}</tr>`;
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width,initial-scale=1">
<title>${title}</title>
<style>${STYLE}</style>
<h1>${title}</h1>
${factLines(result).map(paragraph).join('\n')}
${isGood(result) ? '' : '<p><strong>This storm failed: images are missing or wrong.</strong></p>'}
<div class="scroll"><table>
${[cells(headings, 'th'), ...rows.map((row) => cells(row, 'td'))].join('\n')}
</table></div>
<p>T* is the shortest time that the links allow. Makespan is the time until the last image was complete. 50 % (p50) and
99 % (p99) of the downloads took at most this time. Origin is what Glance had to send. Idle is the unused processor time
of the machine that ran all hosts: below 15 %, the machine was the limit and not the network.</p>
<h2>Finished unshelves over time</h2>
${chart(ran, result.boundSeconds)}
<h2>Explanation</h2>
${remarkLines(result).map(paragraph).join('\n')}
</html>
`;
}

const [WIDTH, HEIGHT, LEFT, BOTTOM, TOP] = [960, 320, 50, 40, 10];

function chart(contestants: readonly ContestantResult[], boundSeconds: number): string {
  const lines = contestants.map(({ name, unshelves }, i) => {
    const ends = unshelves
      .flatMap(({ startedSeconds, seconds }) => (seconds === undefined ? [] : [startedSeconds + seconds]))
      .toSorted((a, b) => a - b);
    return { name, ends, colour: COLOURS[i % COLOURS.length] };
  });
  const lastSeconds = 1.02 * Math.max(0.1, boundSeconds, ...lines.map(({ ends }) => ends.at(-1) ?? 0));
  const all = Math.max(1, ...contestants.map(({ unshelves }) => unshelves.length));
  const x = (seconds: number): string => (LEFT + ((WIDTH - LEFT) * seconds) / lastSeconds).toFixed(1);
  const y = (count: number): string => (HEIGHT - BOTTOM - ((HEIGHT - BOTTOM - TOP) * count) / all).toFixed(1);
  const steps = (ends: readonly number[]): string =>
    [`${x(0)},${y(0)}`, ...ends.map((end, i) => `${x(end)},${y(i)} ${x(end)},${y(i + 1)}`)].join(' ');
  const names = lines.map(
    ({ name, colour }) => `<span class="key" style="background:${colour}"></span>${escaped(name)}`,
  );
  const counts = ticks(all).filter(Number.isInteger);
  return `<p>The dashed line is T*.${names.join('')}</p>
<svg viewBox="0 0 ${WIDTH} ${HEIGHT}" role="img" aria-label="Number of finished unshelves over time">
<path class="grid" d="${counts.map((n) => `M${LEFT} ${y(n)}H${WIDTH}`).join('')}"/>
<g text-anchor="end">${counts.map((n) => `<text x="${LEFT - 6}" y="${y(n)}" dy="4">${n}</text>`).join('')}</g>
<g text-anchor="middle">${ticks(lastSeconds)
    .map((s) => `<text x="${x(s)}" y="${HEIGHT - BOTTOM + 18}">${s} s</text>`)
    .join('')}</g>
<path class="bound" d="M${x(boundSeconds)} ${y(0)}V${y(all)}"/>
${lines.map(({ ends, colour }) => `<polyline stroke="${colour}" points="${steps(ends)}"/>`).join('\n')}
</svg>`;
}

/** Up to ten round values from 0 to `max`. */
function ticks(max: number): readonly number[] {
  const power = 10 ** Math.floor(Math.log10(max));
  const step = [0.1, 0.2, 0.5, 1].map((part) => part * power).find((each) => max / each < 10) ?? power;
  return Array.from({ length: Math.floor(max / step) + 1 }, (_, i) => Number((i * step).toPrecision(6)));
}

function paragraph(text: string): string {
  return `<p>${escaped(text)}</p>`;
}

function escaped(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;');
}
