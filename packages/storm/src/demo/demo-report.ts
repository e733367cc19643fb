import type { Terminal } from '@quarry/daemon';
import { counted, formatBytes } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { commands } from '@quarry/scenario';

/** Received image bytes, by source. Runs of zeros count as `disk`. */
export interface Sources {
  readonly disk: number;
  readonly peers: number;
  readonly store: number;
}

/** `doneBytes` also includes downloads whose sources are not known yet. */
export interface HostSummary extends Sources, Progress {}

export interface DemoResult {
  /** Time until the last download completed. */
  readonly seconds: number;
  /** Bytes read from the Glance store, from the first shelve to the last unshelve. */
  readonly storeBytes: number;
  readonly wrongBytes: number;
  /** The hosts that unshelved at least one instance. */
  readonly hosts: readonly HostSummary[];
}

/** A snapshot, and the sources of its download through Quarry. */
export interface SnapshotSummary extends Sources {
  readonly name: string;
  readonly sizeBytes: number;
  /** Upper bound on the nonzero data, uncompressed. */
  readonly dataBytes: number;
  readonly isCompressed: boolean;
}

/** The output of `npm run demo -- --json FILE`. */
export interface DemoReport {
  readonly isGenerated: boolean;
  readonly snapshots: readonly SnapshotSummary[];
  readonly imageBytes: number;
  readonly linkBytesPerSecond: number;
  readonly withoutQuarry: DemoResult;
  readonly withQuarry: DemoResult;
  /** Bytes that differ from the shelved disks, summed over both runs. */
  readonly wrongBytes: number;
}

interface Progress {
  readonly doneBytes: number;
  readonly totalBytes: number;
}

/**
 * Shows progress in place on a terminal, or otherwise as one log line every 5 seconds. The `track` functions poll
 * `read` until `work` settles, and reject if it rejects.
 */
export interface DemoDisplay {
  readonly note: (line: string) => void;
  readonly track: <T>(title: string, work: Promise<T>, read: () => Progress | string) => Promise<T>;
  /** Shows a table of the hosts, which remains on the screen. Resolves to the duration in seconds. */
  readonly trackHosts: (title: string, work: Promise<unknown>, read: () => readonly HostSummary[]) => Promise<number>;
}

const REDRAW_MS = 200;
const LOG_EVERY_SECONDS = 5;
const BAR = 30;

export function createDemoDisplay(terminal: Terminal, clock: Pick<Clock, 'now' | 'after'>): DemoDisplay {
  const finished: string[] = [];
  const finish = (lines: readonly string[]): void => {
    finished.push(...lines);
    if (terminal.canRedraw) terminal.redraw(finished.join('\n'));
    else for (const line of lines) terminal.note(line);
  };
  const follow = async <T>(
    work: Promise<T>,
    logLine: (seconds: number) => string,
    liveLines = (seconds: number): readonly string[] => [logLine(seconds)],
  ): Promise<{ readonly result: T; readonly seconds: number }> => {
    const startMs = clock.now();
    const elapsed = (): number => (clock.now() - startMs) / 1000;
    let loggedSeconds = 0;
    const tick = (): void => {
      const seconds = elapsed();
      if (terminal.canRedraw) terminal.redraw([...finished, ...liveLines(seconds)].join('\n'));
      else if (seconds - loggedSeconds >= LOG_EVERY_SECONDS) {
        terminal.note(logLine(seconds));
        loggedSeconds = seconds;
      }
      cancel = clock.after(REDRAW_MS, tick);
    };
    let cancel = clock.after(REDRAW_MS, tick);
    try {
      return { result: await work, seconds: elapsed() };
    } finally {
      cancel();
      finish([]);
    }
  };
  return {
    note: (line) => finish([line]),
    track: async (title, work, read) => (await follow(work, (seconds) => progressLine(title, seconds, read()))).result,
    async trackHosts(title, work, read) {
      const { seconds } = await follow(
        work,
        (now) => progressLine(title, now, progressOf(read())),
        (now) => tableLines(title, now, read()),
      );
      finish(tableLines(title, seconds, read()));
      return seconds;
    },
  };
}

function progressOf(hosts: readonly HostSummary[]): Progress {
  return {
    doneBytes: hosts.reduce((sum, { doneBytes }) => sum + doneBytes, 0),
    totalBytes: hosts.reduce((sum, { totalBytes }) => sum + totalBytes, 0),
  };
}

function progressLine(title: string, seconds: number, progress: Progress | string): string {
  return `  ${title}, ${seconds.toFixed(0)} s: ${typeof progress === 'string' ? progress : bytesText(progress)}`;
}

function bytesText({ doneBytes, totalBytes }: Progress): string {
  return `${formatBytes(Math.min(doneBytes, totalBytes))} of ${formatBytes(totalBytes)}`;
}

function cells(texts: readonly string[]): string {
  return texts.map((text) => text.padStart(11)).join('');
}

function tableLines(title: string, seconds: number, hosts: readonly HostSummary[]): string[] {
  return [
    `${`${title}: ${seconds.toFixed(1)} s`.padEnd(BAR + 9)}${cells(['local ░', 'peers ▒', 'store █'])}`,
    ...hosts.map(({ disk, peers, store, doneBytes, totalBytes }, i) => {
      const width = (bytes: number): number => Math.round((BAR * bytes) / totalBytes);
      const sources = '░'.repeat(width(disk)) + '▒'.repeat(width(peers)) + '█'.repeat(width(store));
      const bar = sources.padEnd(width(doneBytes), '·');
      return `  host ${i + 1} ${bar.slice(0, BAR).padEnd(BAR)}${cells([disk, peers, store].map(formatBytes))}`;
    }),
    '',
  ];
}

export function demoText(report: DemoReport): string {
  const { snapshots, imageBytes, linkBytesPerSecond, withoutQuarry, withQuarry } = report;
  const row = (label: string, time: string, read: string, saved: string): string =>
    `  ${label.padEnd(16)}${time.padStart(8)}${read.padStart(21)}${saved.padStart(18)}`.trimEnd();
  const step = (label: string, { seconds, storeBytes }: DemoResult, before?: DemoResult): string => {
    const saved = before ? formatBytes(Math.max(0, before.storeBytes - storeBytes)) : '';
    return row(label, `${seconds.toFixed(1)} s`, formatBytes(storeBytes), saved);
  };
  const link = `${Number(((linkBytesPerSecond * 8) / 1e6).toFixed(1))} Mbit/s`;
  return [
    ...(report.isGenerated ? [] : snapshotLines(snapshots)),
    '',
    `${counted(withQuarry.hosts.length, 'host')} unshelved ${counted(snapshots.length, 'instance')} (${formatBytes(imageBytes)} in total). The link to the Glance store was limited to ${link}.`,
    '',
    row('', 'time', 'read from the store', 'saved'),
    step('without Quarry', withoutQuarry),
    step('with Quarry', withQuarry, withoutQuarry),
    '',
    'The byte counts cover the whole cycle: shelving the instances and unshelving them again.',
    "The times cover only the downloads, and all hosts share this machine's CPUs and disk.",
    `${report.wrongBytes} corrupt bytes: every downloaded snapshot was compared with the disk that was shelved.`,
  ].join('\n');
}

/** If more than this fraction of a snapshot's data is transferred, it probably has another base image. */
const MAX_CHANGED_FRACTION = 0.98;

function snapshotLines(snapshots: readonly SnapshotSummary[]): readonly string[] {
  const width = Math.max('snapshot'.length, ...snapshots.map(({ name }) => name.length));
  const namesOf = (some: readonly SnapshotSummary[]): string => some.map(({ name }) => name).join(', ');
  const compressed = snapshots.filter(({ isCompressed }) => isCompressed);
  const unrelated = snapshots.filter(
    ({ isCompressed, dataBytes, peers, store }) => !isCompressed && peers + store > MAX_CHANGED_FRACTION * dataBytes,
  );
  const lines = [
    `  ${'snapshot'.padEnd(width)}${cells(['size', 'local', 'peers', 'store'])}`,
    ...snapshots.map(
      ({ name, sizeBytes, disk, peers, store }) =>
        `  ${name.padEnd(width)}${cells([sizeBytes, disk, peers, store].map(formatBytes))}`,
    ),
    '',
    'Only the changed blocks come from peers. Local data, which includes zeros, is not transferred.',
  ];
  if (snapshots.some(({ store }) => store > 0))
    lines.push("The store column includes data from the seeder's cache, which uses the same link as the store.");
  if (compressed.length > 0)
    lines.push(
      `Compressed snapshots are transferred in full here (${namesOf(compressed)}). Nova does not compress them by default.`,
      'To see what they share with the base image, convert them with "qemu-img convert -O qcow2".',
    );
  if (unrelated.length > 0)
    lines.push(`The base image shares almost no data with ${namesOf(unrelated)}. Check that it is the first argument.`);
  return lines;
}

/** The demo's last lines, which lead from generated images to the user's own images, and then to their cloud. */
export function nextSteps(isGenerated: boolean): string {
  const steps = [
    ...(isGenerated ? [['Try your own disk images', `${commands.demo} BASE SNAPSHOT...`]] : []),
    ['Estimate the cache size', `${commands.quarry} scan BASE SNAPSHOT...`],
    ['Simulate a large cloud', `${commands.simulate} --scenario example-cloud --report report.html`],
    ['Describe your own cloud', 'docs/load-harness.md'],
    ['Run a pilot on two hosts', 'docs/pilot.md'],
  ];
  return ['', 'Next steps:', ...steps.map(([step = '', how]) => `  ${step.padEnd(26)}${how}`)].join('\n');
}
