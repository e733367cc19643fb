/**
 * The Shelved page shows whether shelved instances could be unshelved without the Glance store: readiness over time,
 * which snapshots are not ready and why, and the history of any instance.
 */
import type { ChartConfiguration } from 'chart.js';
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { readyText, summaryPaths, unreadyText } from '@quarry/summaries';
import type { Overview, ShelvedHistory, ShelvedSample, ShelvedSummary, UnreadySnapshot } from '@quarry/summaries';
import { Canvas, cssColor, Legend } from './chart.tsx';
import { counted, formatBytes, formatCount, formatDateTime, formatRate } from './format.ts';
import { History, InstanceSearch } from './instance-history.tsx';
import { QueryContent, Table, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

const EVERY_MS = 5000;
const HISTORY_EVERY_MS = 60_000;
const HOUR_MS = 3_600_000;
const MAX_TICKS = 7;

const READY = { name: 'recent, ready', tone: 'peer' };
const UNREADY = { name: 'recent, not ready', tone: 'seeder' };
const STORE = { name: 'store reads, including old snapshots', tone: 'ink', isDashed: true };

const COLUMNS: readonly Column<UnreadySnapshot>[] = [
  { title: 'Name', show: ({ name }) => name, by: ({ name }) => name },
  { title: 'Snapshot', show: ({ image }) => image },
  { title: 'Instance', show: ({ instance = '–' }) => instance },
  { title: 'Project', show: ({ project = '–' }) => project, by: ({ project = '' }) => project },
  {
    title: 'Created',
    show: ({ createdAtMs }) => formatDateTime(createdAtMs).slice(0, -':00'.length),
    by: ({ createdAtMs }) => createdAtMs,
  },
  { title: 'State', show: stateText, by: ({ state }) => state },
  { title: 'From store', show: ({ storeBytes }) => formatBytes(storeBytes), by: ({ storeBytes }) => storeBytes },
];

function stateText({ state, unready }: UnreadySnapshot): string {
  return unready?.detail ? `${state}: ${unready.detail}` : state;
}

export function ShelvedSection(): VNode {
  const query = useQuery<Overview>(summaryPaths.overview, EVERY_MS);
  return (
    <>
      <QueryContent query={query} what="the shelved snapshots">
        {({ shelved, atMs }) =>
          shelved ? (
            <>
              <Dashboard shelved={shelved} atMs={atMs} />
              {shelved.snapshots > 0 && <UnreadySnapshots />}
            </>
          ) : (
            <p class="empty">No data yet. Snapshot readiness is computed only by a seeder that reads from Glance.</p>
          )
        }
      </QueryContent>
      <h3>Instance history</h3>
      <InstanceSearch />
    </>
  );
}

function UnreadySnapshots(): VNode {
  const query = useQuery<readonly UnreadySnapshot[]>(summaryPaths.unready, EVERY_MS);
  const [chosen, setChosen] = useState<string>();
  return (
    <>
      <h3>Snapshots that are not ready</h3>
      <QueryContent query={query} what="the snapshots that are not ready">
        {(rows) => (
          <Table
            label="Snapshots that are not ready"
            empty="There are none."
            rows={rows}
            columns={COLUMNS}
            keyOf={({ image }) => image}
            textOf={(row) => [row.name, row.image, row.instance, row.project, stateText(row)].join(' ')}
            chosen={chosen}
            choose={(row) => setChosen(row?.image)}
            details={chosen && <History what={chosen} label="Snapshot history" />}
          />
        )}
      </QueryContent>
    </>
  );
}

/** A one-line readiness summary, which also appears on the Overview page. */
export function ShelvedLine(shelved: ShelvedSummary): VNode {
  const hasProblem = shelved.slowHosts !== undefined || shelved.reasons.some(({ isWarning }) => isWarning);
  const tone = hasProblem ? 'warning' : undefined;
  const lead = shelved.snapshots === 0 ? 'This seeder does not know of any shelved snapshots' : readyText(shelved);
  return (
    <p>
      <span class={tone}>{lead}.</span>
      {[unreadyText(shelved, formatBytes), shelved.caveat].map((text) => text && ` ${text}.`)}
    </p>
  );
}

function Dashboard({ shelved, atMs }: { shelved: ShelvedSummary; atMs: number }): VNode {
  const { value: history } = useQuery<ShelvedHistory>(summaryPaths.shelvedHistory, HISTORY_EVERY_MS);
  const { recentSnapshots, readyRecentSnapshots } = shelved;
  const samples = [...(history?.samples ?? []).filter((sample) => sample.atMs < atMs), { ...shelved, atMs }];
  const title =
    recentSnapshots === 0
      ? 'No recent snapshots'
      : `${readyRecentSnapshots} of ${counted(recentSnapshots, 'recent snapshot')} ready`;
  const label = `Recent shelved snapshots over time. ${title}`;
  return (
    <div class="dashboard">
      <section class={shelved.snapshots > 0 ? 'card wide' : 'card'}>
        <div class="heading">
          <h3>{title}</h3>
          <Legend items={[READY, UNREADY, STORE]} />
        </div>
        <ShelvedLine {...shelved} />
        <Canvas label={label} isTall configure={() => configure(samples, atMs, history?.everyMs ?? HOUR_MS)} />
      </section>
      {shelved.snapshots > 0 && <Reasons {...shelved} />}
    </div>
  );
}

function Reasons({ reasons, backgroundReads }: ShelvedSummary): VNode {
  return (
    <section class="card side">
      <h3>{reasons.length === 0 ? 'Readiness' : 'Why snapshots are not ready'}</h3>
      {reasons.length === 0 ? (
        <p class="empty">Every snapshot is ready.</p>
      ) : (
        <ul>
          {reasons.map(({ reason, snapshots, storeBytes, isWarning, message, fix }) => (
            <li key={reason}>
              <p class="heading">
                <b class={isWarning ? 'warning' : undefined}>{isWarning ? `! ${reason}` : reason}</b>
                <span class="quiet">
                  {counted(snapshots, 'snapshot')}
                  {storeBytes > 0 && `, ${formatBytes(storeBytes)}`}
                </span>
              </p>
              {message} {fix}
            </li>
          ))}
        </ul>
      )}
      {backgroundReads.bytes > 0 && (
        <p class="quiet">
          Background reads from Glance: {formatBytes(backgroundReads.bytes)} since startup, currently{' '}
          {formatRate(backgroundReads.bytesPerSecond)}
        </p>
      )}
    </section>
  );
}

/** Places ticks on full hours in local time, or at midnight if the chart spans several days. */
function ticksOf(startMs: number, endMs: number): { value: number }[] {
  const stepHours = [1, 2, 3, 6, 12].find((hours) => endMs - startMs <= MAX_TICKS * hours * HOUR_MS) ?? 24;
  const ticks = [];
  for (let value = new Date(startMs).setMinutes(60, 0, 0); value <= endMs; value += HOUR_MS)
    if (new Date(value).getHours() % stepHours === 0) ticks.push({ value });
  return ticks;
}

/** Labels midnight with the date, and any other tick with the time. */
function tickText(atMs: number): string {
  const [date = '', time = ''] = formatDateTime(atMs).split(' ');
  return time.startsWith('00') ? date.slice('2027-'.length) : time.slice(0, '00:00'.length);
}

function configure(samples: readonly ShelvedSample[], endMs: number, everyMs: number): ChartConfiguration<'line'> {
  const startMs = Math.min(samples[0]?.atMs ?? endMs, endMs - HOUR_MS);
  // Scale the values to the byte unit of the axis labels (KiB, MiB, ...), so that the ticks fall on round numbers.
  const unit = 1024 ** Math.floor(Math.log2(Math.max(1024, ...samples.map(({ storeBytes }) => storeBytes))) / 10);
  const color = cssColor('muted');
  const lineOf = ({ name, tone }: typeof READY, read: (sample: ShelvedSample) => number) => ({
    label: name,
    data: samples.map((sample) => ({ x: sample.atMs, y: read(sample) })),
    borderColor: cssColor(tone),
    backgroundColor: `${cssColor(tone)}77`,
    borderWidth: 1.5,
    pointRadius: samples.map((_, index) => (index === samples.length - 1 ? 3 : 0)),
    // Leave a gap in the line for periods when the seeder was down.
    spanGaps: 2.5 * everyMs,
  });
  const axis = { min: 0, suggestedMax: 1, border: { display: false } };
  const bytesText = (value: number | string): string => formatBytes(Number(value) * unit).replace(/\.0+\b/, '');
  return {
    type: 'line',
    data: {
      datasets: [
        { ...lineOf(STORE, ({ storeBytes }) => storeBytes / unit), yAxisID: 'bytes', borderDash: [6, 4] },
        { ...lineOf(READY, (sample) => sample.readyRecentSnapshots), fill: 'origin' },
        { ...lineOf(UNREADY, (sample) => sample.recentSnapshots - sample.readyRecentSnapshots), fill: '-1' },
      ],
    },
    options: {
      interaction: { mode: 'index', intersect: false },
      scales: {
        x: {
          type: 'linear',
          min: startMs,
          max: endMs,
          grid: { display: false },
          afterBuildTicks: (scale) => void (scale.ticks = ticksOf(startMs, endMs)),
          ticks: { color, maxRotation: 0, callback: (ms) => tickText(Number(ms)) },
        },
        y: {
          ...axis,
          stacked: true,
          grid: { color: cssColor('line') },
          ticks: { color, maxTicksLimit: 6, precision: 0 },
        },
        bytes: {
          ...axis,
          position: 'right',
          grid: { display: false },
          ticks: { color, maxTicksLimit: 6, precision: 0, callback: bytesText },
        },
      },
      plugins: {
        tooltip: {
          callbacks: {
            title: ([item]) => formatDateTime(item?.parsed.x ?? endMs),
            label: ({ dataset: { label }, parsed: { y } }) =>
              `${label}: ${label === STORE.name ? bytesText(y ?? 0) : formatCount(y ?? 0)}`,
          },
        },
      },
    },
  };
}
