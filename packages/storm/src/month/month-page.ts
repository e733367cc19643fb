/** Renders the month test report as a single HTML file without scripts. */
import { formatBytes } from '@quarry/runtime';
import { evaluateMonth } from './evaluate-month.ts';
import type { DayResult, MonthResult } from './month-result.ts';
import { dayText, monthNotes, monthTitle } from './month-text.ts';

const MIB = 2 ** 20;
/** Position and size of the plot area, in pixels. */
const PLOT = { left: 64, top: 12, width: 896, height: 280 };
const MAX_GRID_LINES = 6;
const SYMBOLS = { replaced: '◆', reinstalled: '✕', restarted: '↻', crashed: '↻' };

const STYLE = `
body { max-width: 980px; margin: 24px auto; padding: 0 16px; color: #1b2026; font: 14px/1.45 system-ui, sans-serif }
h1 { font-size: 20px } h2 { font-size: 16px; margin-top: 28px }
table { border-collapse: collapse; width: 100% }
th, td { padding: 5px 12px 5px 0; border-bottom: 1px solid #e1e6eb; text-align: left }
svg text { fill: #525c66; font-size: 12px; text-anchor: middle } svg .axis { text-anchor: end }
line { stroke: #e1e6eb }
.baseline { fill: #aab3bc; color: #aab3bc } .quarry { fill: #00629b; color: #00629b }
.met { color: #00714f } .missed { color: #b3261e; font-weight: bold }`;

export function monthPage(result: MonthResult): string {
  const rows = evaluateMonth(result).map(({ what, measured, wanted, isMet }) => {
    const cells = [what, measured, wanted].map((cell) => `<td>${escaped(cell)}`).join('');
    return `<tr>${cells}${isMet ? '<td class="met">ok' : '<td class="missed">failed'}`;
  });
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Quarry month test</title>
<style>${STYLE}</style>
<h1>${escaped(monthTitle(result))}</h1>
<h2>Daily reads from the Glance store</h2>
<p><span class="baseline">■</span> without Quarry &emsp; <span class="quarry">■</span> with Quarry &emsp;
${SYMBOLS.replaced} base image replaced &emsp; ${SYMBOLS.reinstalled} host reinstalled &emsp;
${SYMBOLS.restarted} daemon restarted or crashed</p>
${chartOf(result.days)}
<h2>Checks (from day 2)</h2>
<table><tr><th><th>measured<th>target<th>${rows.join('\n')}</table>
${monthNotes(result)
  .map((note) => `<p>${escaped(note)}</p>`)
  .join('\n')}
</html>
`;
}

function chartOf(days: readonly DayResult[]): string {
  const { left, top, width, height } = PLOT;
  const maxBytes = Math.max(MIB, ...days.flatMap(({ storeBytes, aloneBytes }) => [storeBytes, aloneBytes]));
  const gridBytes = 2 ** Math.ceil(Math.log2(maxBytes / MAX_GRID_LINES));
  const lines = Math.ceil(maxBytes / gridBytes);
  const bottom = top + height;
  const yOf = (bytes: number): number => bottom - (height * bytes) / (lines * gridBytes);
  const grid = Array.from({ length: lines + 1 }, (_, line) => {
    const y = yOf(line * gridBytes);
    const label = `<text class="axis" x="${left - 6}" y="${y + 4}">${formatBytes(line * gridBytes)}</text>`;
    return `<line x1="${left}" x2="${left + width}" y1="${y}" y2="${y}"/>${label}`;
  });
  const dayWidth = width / days.length;
  const barWidth = 0.38 * dayWidth;
  const bar = (kind: string, x: number, bytes: number): string =>
    `<rect class="${kind}" x="${x}" y="${yOf(bytes)}" width="${barWidth}" height="${bottom - yOf(bytes)}"/>`;
  const bars = days.map((day, index) => {
    const x = left + (index + 0.5) * dayWidth;
    const symbols = Object.entries(SYMBOLS).filter(([verb]) => day.events.some((event) => event.endsWith(verb)));
    return `<g><title>${escaped(dayText(day))}</title>
${bar('baseline', x - barWidth, day.aloneBytes)}${bar('quarry', x, day.storeBytes)}
<text x="${x}" y="${bottom + 16}">${day.day}</text>
<text x="${x}" y="${bottom + 33}">${symbols.map(([, symbol]) => symbol).join('')}</text></g>`;
  });
  const frame = `viewBox="0 0 ${left + width} ${bottom + 40}" role="img" aria-label="Daily reads from the Glance store"`;
  return `<svg ${frame}>${[...grid, ...bars].join('\n')}</svg>`;
}

function escaped(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
}
