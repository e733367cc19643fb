import type { ChartConfiguration } from 'chart.js';
import type { VNode } from 'preact';
import type { OriginTraffic } from '@quarry/summaries';
import { Canvas, cssColor, Legend } from './chart.tsx';
import type { LegendItem } from './chart.tsx';
import { formatRate } from './format.ts';
import type { Ceiling } from './verdict.ts';

interface OriginChartProps {
  /** What the samples measure. Default: "Store throughput". */
  readonly subject?: string;
  readonly store: OriginTraffic;
  readonly ceiling: Ceiling | undefined;
  /** Samples of a run without Quarry. If present, they replace the estimate from `store.deliveredBytes`. */
  readonly baselineSamples?: readonly number[] | undefined;
  /** Formats a time, given in milliseconds since the start of the first sample. */
  readonly timeText: (ms: number) => string;
}

interface Line extends LegendItem {
  readonly points: { x: number; y: number }[];
}

/** Maximum number of points per line. If there are more samples, neighboring ones are averaged. */
const MAX_POINTS = 90;

/**
 * Charts Glance store throughput over time, compared with its ceiling and with the throughput needed without Quarry.
 */
export function OriginChart({
  subject = 'Store throughput',
  store,
  ceiling,
  baselineSamples,
  timeText,
}: OriginChartProps): VNode {
  const { sentBytes, everyMs } = store;
  const without = baselineSamples ?? store.deliveredBytes;
  const samples = Math.max(1, sentBytes.length, without.length);
  const endMs = samples * everyMs;
  const lines: Line[] = [{ name: 'with Quarry', tone: 'seeder', points: pointsOf(sentBytes, everyMs) }];
  const name = baselineSamples ? 'without Quarry' : 'needed without Quarry';
  if (without.length > 0) lines.push({ name, tone: 'muted', points: pointsOf(without, everyMs) });
  const peaks = lines.map((line) => `${line.name}: peak ${formatRate(peakOf([line]))}`);
  if (ceiling) {
    const { name, bytesPerSecond: y } = ceiling;
    const points = [0, endMs].map((x) => ({ x, y }));
    lines.unshift({ name: `${name} ${formatRate(y)}`, tone: 'ink', isDashed: true, points });
  }
  const label = `${subject} over time; ${peaks.join('; ')}`;
  return (
    <section class="card wide">
      <div class="heading">
        <h3>{subject} over time</h3>
        <Legend items={lines} />
      </div>
      <Canvas label={label} configure={() => configure(lines, endMs, timeText)} />
    </section>
  );
}

/** Converts samples to average rates. The line spans from the start of the first sample to the end of the last. */
function pointsOf(bytes: readonly number[], everyMs: number): Line['points'] {
  const size = Math.ceil(bytes.length / MAX_POINTS);
  const points = [];
  for (let end = bytes.length; end > 0; end -= size) {
    const group = bytes.slice(Math.max(0, end - size), end);
    const y = (1000 * group.reduce((sum, each) => sum + each, 0)) / (group.length * everyMs);
    points.unshift({ x: end * everyMs, y });
  }
  return points[0] ? [{ x: 0, y: points[0].y }, ...points] : [];
}

function peakOf(lines: readonly Line[]): number {
  return Math.max(0, ...lines.flatMap(({ points }) => points.map(({ y }) => y)));
}

function configure(
  lines: readonly Line[],
  endMs: number,
  timeText: (ms: number) => string,
): ChartConfiguration<'line'> {
  // Scale the values to the byte unit of the axis labels (KiB, MiB, ...), so that the ticks fall on round numbers.
  const unit = 1024 ** Math.floor(Math.log2(Math.max(1024, peakOf(lines))) / 10);
  const color = cssColor('muted');
  const grid = { color: cssColor('line') };
  const stepSize = 1000 * ([1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1200].find((step) => endMs / step <= 8000) ?? 3600);
  return {
    type: 'line',
    data: {
      datasets: lines.map(({ name, tone, isDashed, points }) => ({
        label: name,
        data: points.map(({ x, y }) => ({ x, y: y / unit })),
        borderColor: cssColor(tone),
        backgroundColor: `${cssColor(tone)}${tone === 'muted' ? '22' : '77'}`,
        borderWidth: tone === 'seeder' ? 2.5 : 1.5,
        borderDash: isDashed ? [6, 4] : [],
        fill: !isDashed,
        pointRadius: 0,
        cubicInterpolationMode: 'monotone',
      })),
    },
    options: {
      interaction: { mode: 'nearest', intersect: false },
      scales: {
        x: {
          type: 'linear',
          min: 0,
          max: endMs,
          grid: { display: false },
          ticks: { color, stepSize, includeBounds: false, maxRotation: 0, callback: (ms) => timeText(Number(ms)) },
        },
        y: {
          min: 0,
          suggestedMax: Math.max(1, (1.05 * peakOf(lines)) / unit),
          grid,
          border: { display: false },
          ticks: {
            color,
            maxTicksLimit: 6,
            precision: 0,
            callback: (y) => formatRate(Number(y) * unit).replace(/\.0+\b/, ''),
          },
        },
      },
      plugins: {
        tooltip: {
          callbacks: {
            title: ([item]) => timeText(item?.parsed.x ?? 0),
            label: ({ dataset, parsed }) => `${dataset.label}: ${formatRate((parsed.y ?? 0) * unit)}`,
          },
        },
      },
    },
  };
}
