/** The result of a rehearsal beside its forecast. Pure. */
import { counted, formatBytes, formatDuration } from '@quarry/runtime';
import type { Names } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import type { Rehearsed } from './api.ts';
import type { Plan } from './make-plan.ts';

/** What `quarry rehearse --json` prints. Times are seconds after the start, bytes are uncompressed. */
export interface RehearsalReport extends Omit<Rehearsed, 'received'> {
  readonly forecastSeconds: number | null;
  /** Bytes that the hosts received from seeders. They include real downloads of the same time. */
  readonly storeBytes: number;
  readonly forecastStoreBytes: number;
  /** The slowest first. Hosts that did not finish count as the slowest. */
  readonly hosts: readonly HostResult[];
  /** What `quarry plan --json` has printed just before the start. */
  readonly forecast: Plan;
}

interface HostResult {
  readonly peer: string;
  readonly seconds: number | null;
  readonly forecastSeconds: number | null;
  readonly peerBytes: number;
  readonly storeBytes: number;
  /** The main reason for the time of its last download, or for a failure. */
  readonly why: string;
}

/** Maximum number of failed downloads that the text lists. */
const MAX_LISTED_FAILURES = 10;

export function reportOf({ received, ...result }: Rehearsed, forecast: Plan): RehearsalReport {
  const slowestFirst = (a: number | null, b: number | null): number => (b ?? 1e12) - (a ?? 1e12);
  const downloads = result.downloads.toSorted((a, b) => slowestFirst(a.endSeconds, b.endSeconds));
  const hosts = forecast.hosts.map(({ peer, endSeconds: forecastSeconds }): HostResult => {
    const last = downloads.find((one) => one.peer === peer);
    const { peerBytes = 0, storeBytes = 0 } = received.find((one) => one.peer === peer) ?? {};
    const why = last?.reason ?? last?.state ?? '';
    return { peer, seconds: last?.endSeconds ?? null, forecastSeconds, peerBytes, storeBytes, why };
  });
  return {
    ...result,
    forecastSeconds: forecast.expected.seconds,
    storeBytes: hosts.reduce((sum, { storeBytes }) => sum + storeBytes, 0),
    forecastStoreBytes: forecast.storeBytes,
    hosts: hosts.toSorted((a, b) => slowestFirst(a.seconds, b.seconds)),
    forecast,
  };
}

export function rehearsalText(report: RehearsalReport, names: Names): string {
  const { state, seconds, forecastSeconds, hosts, downloads, unconfirmed, forecast } = report;
  const time = (value: number | null): string => (value === null ? '-' : formatDuration(value * 1000));
  const [slowest] = hosts;
  const [expected] = hosts.toSorted((a, b) => (b.forecastSeconds ?? 1e12) - (a.forecastSeconds ?? 1e12));
  const error = seconds && forecastSeconds ? Math.round(100 * (forecastSeconds / seconds - 1)) : undefined;
  const forecastLimit = forecast.expected.isCpuLimited ? 'CPU time' : forecast.bound.by;
  const failed = downloads.filter((one) => one.state !== 'complete' && one.state !== 'cancelled');
  return [
    `Rehearsal of ${counted(downloads.length, 'unshelve')} on ${counted(hosts.length, 'host')}: ${state}`,
    ...(error === undefined ? [] : [`The forecast was ${Math.abs(error)} % too ${error < 0 ? 'short' : 'long'}.`]),
    '',
    textTable(
      ['', 'result', 'forecast'],
      [
        ['all done after', time(seconds), time(forecastSeconds)],
        ['from the store', formatBytes(report.storeBytes), formatBytes(report.forecastStoreBytes)],
        ['slowest host', names.host(slowest?.peer ?? ''), names.host(expected?.peer ?? '')],
        ['why', seconds === null ? 'it did not finish' : (slowest?.why ?? ''), forecastLimit],
      ],
    ),
    '',
    textTable(
      ['host', 'done after', 'forecast', 'from hosts', 'from the store', 'why'],
      hosts.map((host) => [
        names.host(host.peer),
        time(host.seconds),
        time(host.forecastSeconds),
        formatBytes(host.peerBytes),
        formatBytes(host.storeBytes),
        host.seconds === null ? 'did not finish' : host.why,
      ]),
    ),
    '',
    ...failed
      .slice(0, MAX_LISTED_FAILURES)
      .map((one) => `${names.image(one.image)} on ${names.host(one.peer)}, ${one.state}: ${one.reason ?? ''}`),
    ...(failed.length > MAX_LISTED_FAILURES
      ? [`${failed.length - MAX_LISTED_FAILURES} more have failed. --json lists all.`]
      : []),
    unconfirmed.length === 0
      ? 'The hosts have kept nothing of it.'
      : `These hosts remove its data later by themselves: ${unconfirmed.map((peer) => names.host(peer)).join(', ')}`,
    ...forecast.warnings,
    ...forecast.assumptions,
  ].join('\n');
}
