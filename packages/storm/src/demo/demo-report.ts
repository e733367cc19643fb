import type { Terminal } from '@quarry/daemon';
import { formatBytes } from '@quarry/runtime';

/** A host's received image bytes, by source. */
export interface HostSummary {
  readonly disk: number;
  readonly peers: number;
  readonly store: number;
}

export interface StormSummary {
  readonly title: string;
  readonly isComplete: boolean;
  readonly seconds: number;
  readonly hosts: readonly HostSummary[];
  /** Total size of the images that one host downloads. */
  readonly hostBytes: number;
}

export interface DemoResult {
  /** Time until the last download completed. */
  readonly seconds: number;
  /** Bytes read from the Glance store, from the first shelve to the last unshelve. */
  readonly storeBytes: number;
  readonly wrongBytes: number;
  readonly hosts: readonly HostSummary[];
}

/** The output of `npm run demo -- --json FILE`. */
export interface DemoReport {
  readonly hosts: number;
  readonly images: number;
  readonly imageBytes: number;
  readonly linkBytesPerSecond: number;
  readonly withoutQuarry: DemoResult;
  readonly withQuarry: DemoResult;
  /** Bytes that differ from the shelved disks, summed over both runs. */
  readonly wrongBytes: number;
}

const LOG_EVERY_SECONDS = 5;
const BAR = 30;

export interface DemoDisplay {
  readonly note: (line: string) => void;
  readonly show: (summary: StormSummary) => void;
}

/**
 * Displays each host's download progress: as a live table on a terminal, or otherwise as one log line every 5 seconds.
 */
export function createDemoDisplay(terminal: Terminal): DemoDisplay {
  const finished: string[] = [];
  let loggedSeconds = 0;
  const finish = (lines: readonly string[]): void => {
    finished.push(...lines);
    if (terminal.canRedraw) terminal.redraw(finished.join('\n'));
    else for (const line of lines) terminal.note(line);
  };
  return {
    note: (line) => finish([line]),
    show(summary) {
      if (summary.isComplete) {
        finish(tableLines(summary));
        loggedSeconds = 0;
      } else if (terminal.canRedraw) terminal.redraw([...finished, ...tableLines(summary)].join('\n'));
      else if (summary.seconds - loggedSeconds >= LOG_EVERY_SECONDS) {
        terminal.note(progressLine(summary));
        loggedSeconds = summary.seconds;
      }
    },
  };
}

function progressLine({ title, seconds, hosts, hostBytes }: StormSummary): string {
  const doneBytes = hosts.reduce((sum, { disk, peers, store }) => sum + disk + peers + store, 0);
  return `  ${title}, ${seconds.toFixed(0)} s: ${formatBytes(doneBytes)} of ${formatBytes(hostBytes * hosts.length)}`;
}

function tableLines({ title, seconds, hosts, hostBytes }: StormSummary): string[] {
  const cells = (texts: readonly string[]): string => texts.map((text) => text.padStart(11)).join('');
  const width = (bytes: number): number => Math.round((BAR * bytes) / hostBytes);
  return [
    `${`${title}: ${seconds.toFixed(1)} s`.padEnd(BAR + 9)}${cells(['local ░', 'peers ▒', 'store █'])}`,
    ...hosts.map(({ disk, peers, store }, i) => {
      const bar = '░'.repeat(width(disk)) + '▒'.repeat(width(peers)) + '█'.repeat(width(store));
      return `  host ${i + 1} ${bar.slice(0, BAR).padEnd(BAR)}${cells([disk, peers, store].map(formatBytes))}`;
    }),
    '',
  ];
}

export function demoText(report: DemoReport): string {
  const { hosts, images, imageBytes, linkBytesPerSecond, withoutQuarry, withQuarry } = report;
  const row = (label: string, time: string, read: string, saved: string): string =>
    `  ${label.padEnd(16)}${time.padStart(8)}${read.padStart(21)}${saved.padStart(18)}`.trimEnd();
  const step = (label: string, { seconds, storeBytes }: DemoResult, before?: DemoResult): string => {
    const saved = before ? formatBytes(Math.max(0, before.storeBytes - storeBytes)) : '';
    return row(label, `${seconds.toFixed(1)} s`, formatBytes(storeBytes), saved);
  };
  const link = `${Math.round((linkBytesPerSecond * 8) / 1e6)} Mbit/s`;
  return [
    '',
    `${hosts} hosts unshelved ${images} instances (${formatBytes(imageBytes)} in total). The link to the Glance store was limited to ${link}.`,
    '',
    row('', 'time', 'read from the store', 'saved'),
    step('without Quarry', withoutQuarry),
    step('with Quarry', withQuarry, withoutQuarry),
    '',
    'The byte counts cover the whole cycle: shelving the instances and unshelving them again.',
    `${report.wrongBytes} corrupt bytes: every downloaded snapshot was compared with the disk that was shelved.`,
  ].join('\n');
}
