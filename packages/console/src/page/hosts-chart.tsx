import type { ChartConfiguration } from 'chart.js';
import type { ComponentChildren, VNode } from 'preact';
import type { HostProgress } from '@quarry/summaries';
import { Canvas, cssColor, Legend } from './chart.tsx';
import { counted, formatBytes, formatCount, formatElapsed } from './format.ts';
import { causeOf, isRunning, progressOf, SOURCES, sourcesText, stateText, sumOf } from './host-progress.ts';

/** Up to this many hosts are drawn as labeled rows. Larger clusters are drawn as columns. */
const MAX_ROWS = 12;
/** Columns are labeled only up to this many hosts. */
const MAX_NAMED_COLUMNS = 32;
const MAX_NAME_LENGTH = 16;
const SLOWEST = 5;

const KINDS = [
  ...SOURCES.map(({ source, name }) => ({ name, tone: source })),
  { name: 'missing', tone: 'rest' },
] as const;

/** Shows one bar per host, and lists the slowest hosts with their causes. `hosts` must be sorted slowest first. */
export function HostsChart(props: { hosts: readonly HostProgress[]; children?: ComponentChildren }): VNode {
  const { hosts } = props;
  if (hosts.length === 0)
    return (
      <section class="card">
        <h3>Hosts</h3>
        <p class="empty">No downloads yet. Each host will appear here as a bar once it downloads an image.</p>
        {props.children}
      </section>
    );
  const running = hosts.filter(isRunning).length;
  const all = counted(hosts.length, 'host');
  const title =
    running > 0 ? `${formatCount(running)} of ${all} downloading` : `${all}: download time and data sources`;
  const label = `${title}. One bar per host, colored by data source. The "Slowest hosts" list describes the first few.`;
  return (
    <>
      <section class="card wide">
        <div class="heading">
          <h3>{title}</h3>
          <Legend items={KINDS} />
        </div>
        <Canvas key={hosts.length <= MAX_ROWS} label={label} isTall configure={() => configure(hosts, running === 0)} />
        {props.children}
      </section>
      <section class="card side">
        <h3>Slowest hosts</h3>
        <ol>
          {hosts.slice(0, SLOWEST).map((host, index) => (
            <li key={index}>
              <p class="heading">
                <b>{host.host}</b> <span class={host.downloads.failed > 0 ? 'failed' : 'quiet'}>{stateText(host)}</span>
              </p>
              {causeOf(host)}
            </li>
          ))}
        </ol>
      </section>
    </>
  );
}

/** Returns the segments of a host's bar as fractions that add up to 1, in the order of `KINDS`. */
function partsOf(host: HostProgress): readonly number[] {
  const arrived = sumOf(host.bytesBySource);
  const done = arrived === 0 ? 0 : progressOf(host);
  return [...SOURCES.map(({ source }) => (done * host.bytesBySource[source]) / Math.max(1, arrived)), 1 - done];
}

function tooltipOf(host: HostProgress): string[] {
  const { downloads, totalBytes, bytesBySource } = host;
  const count = downloads.running + downloads.done + downloads.failed;
  const cause = causeOf(host);
  return [
    count === 0 ? '' : `${counted(count, 'download')}, ${formatBytes(totalBytes)}`,
    stateText(host),
    sourcesText(bytesBySource),
    cause === undefined ? '' : `Main cause: ${cause}`,
  ].filter((line) => line !== '');
}

/**
 * Builds the chart configuration. Once all downloads have finished (`isOver`), every progress bar would be full, so bar
 * length shows the time that each host spent downloading instead.
 */
function configure(hosts: readonly HostProgress[], isOver: boolean): ChartConfiguration<'bar'> {
  const hasRows = hosts.length <= MAX_ROWS;
  const color = cssColor('muted');
  const parts = hosts.map((host) => partsOf(host).map((part) => part * (isOver ? host.elapsedMs : 100)));
  const names = {
    stacked: true,
    grid: { display: false },
    ticks: { color, display: hosts.length <= MAX_NAMED_COLUMNS, autoSkip: false },
    title: { color, display: !hasRows, text: '← slowest        one bar per host        fastest →' },
  };
  const valueText = (value: number): string => (isOver ? formatElapsed(value) : `${value}%`);
  const values = {
    stacked: true,
    min: 0,
    ...(isOver ? {} : { max: 100 }),
    grid: { color: cssColor('line') },
    border: { display: false },
    ticks: { color, maxTicksLimit: 6, callback: (value: string | number) => valueText(Number(value)) },
  };
  const hostsOf = (items: readonly { dataIndex: number }[]): HostProgress[] =>
    items.slice(0, 1).flatMap(({ dataIndex }) => hosts[dataIndex] ?? []);
  return {
    type: 'bar',
    data: {
      labels: hosts.map(({ host }) => (host.length > MAX_NAME_LENGTH ? `${host.slice(0, MAX_NAME_LENGTH)}…` : host)),
      datasets: KINDS.map(({ name, tone }, kind) => ({
        label: name,
        data: parts.map((each) => each[kind] ?? 0),
        backgroundColor: cssColor(tone),
        maxBarThickness: 44,
        categoryPercentage: 1,
        // Gaps between very thin bars flicker.
        barPercentage: hosts.length > 120 ? 1 : 0.8,
      })),
    },
    options: {
      indexAxis: hasRows ? 'y' : 'x',
      interaction: { mode: 'index', axis: hasRows ? 'y' : 'x', intersect: false },
      scales: hasRows ? { x: values, y: names } : { x: names, y: values },
      plugins: {
        tooltip: {
          filter: ({ datasetIndex }) => datasetIndex === 0,
          displayColors: false,
          callbacks: {
            title: (items) => hostsOf(items).map(({ host, zone }) => (zone === '' ? host : `${host} in ${zone}`)),
            label: (item) => hostsOf([item]).flatMap(tooltipOf),
          },
        },
      },
    },
  };
}
