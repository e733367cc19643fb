/** Builds the data for `--report` from a load test's results and recordings. */
import { savingsOf, type HostProgress, type Savings } from '@quarry/summaries';
import { resample, sampleIntervalMs } from '@quarry/console/build-report';
import type { Problem, LoadTestOutcome, LoadTestReport } from '@quarry/console/build-report';
import { counted, coveredMs, moveToFront } from '@quarry/runtime';
import { IDLE_LIMIT_PERCENT, textReport } from '../run/reports.ts';
import type { MethodResult, LoadTestResult } from '../run/load-test-result.ts';
import type { Recording } from './watch-storm.ts';

const NO_BYTES = { local: 0, peer: 0, seeder: 0, origin: 0 };

export function loadTestReport(
  result: LoadTestResult,
  budgetBytesPerSecond: number,
  recordings: ReadonlyMap<string, Recording>,
): LoadTestReport {
  const ran = result.contestants.filter((each) => 'finished' in each);
  const [quarry, baseline] = ['quarry', 'direct'].map((wanted) => ran.find(({ name }) => name === wanted));
  const recording = recordings.get('quarry');
  const durationOf = (each: MethodResult | undefined): number =>
    Math.max(1000 * (each?.makespanSeconds ?? 0), recordings.get(each?.name ?? '')?.points.at(-1)?.atMs ?? 0);
  const everyMs = sampleIntervalMs(Math.max(durationOf(quarry), durationOf(baseline)));
  const samplesOf = (each: MethodResult | undefined): readonly number[] =>
    resample(recordings.get(each?.name ?? '')?.points ?? [], everyMs);
  const frames = (recording?.frames ?? []).filter(({ hosts }) => hosts.some(({ downloads }) => downloads.running > 0));
  // The first frame can include downloads from before the storm.
  const before = sum(recording?.frames[0]?.hosts.map(arrivedBytes) ?? []);
  const delivered = frames.map(({ atMs, hosts }) => ({ atMs, bytes: sum(hosts.map(arrivedBytes)) - before }));
  const finite = (rate: number): number | null => (rate < Infinity ? rate : null);
  return {
    title: `Load test "${result.scenario}": ${counted(quarry?.unshelves.length ?? 0, 'unshelve')} on ${counted(result.hosts, 'host')}`,
    about: result.about,
    quarry: outcomeOf(quarry),
    baseline: baseline ? { ...outcomeOf(baseline), sentBytes: samplesOf(baseline) } : null,
    store: {
      everyMs,
      sentBytes: samplesOf(quarry),
      deliveredBytes: resample(delivered, everyMs),
      limitBytesPerSecond: finite(budgetBytesPerSecond),
      linkBytesPerSecond: finite(result.originBytesPerSecond),
    },
    saved: compareRuns(quarry, baseline),
    frames: [...frames, { atMs: durationOf(quarry), hosts: hostsAtEnd(quarry, recording, durationOf(quarry)) }],
    problems: result.contestants.flatMap((each): readonly Problem[] =>
      'whyNot' in each ? [{ level: 'warning', text: `${each.name} did not run: ${each.whyNot}.` }] : problemsOf(each),
    ),
    text: textReport(result),
  };
}

const sum = (values: readonly number[]): number => values.reduce((total, each) => total + each, 0);
const arrivedBytes = ({ bytesBySource }: Pick<HostProgress, 'bytesBySource'>): number =>
  sum(Object.values(bytesBySource));

/**
 * Compares the Glance store's traffic with Quarry and with direct downloads. Returns null unless both runs
 * finished the same number of unshelves. The baseline is not derived from the hosts' byte counts, because those count
 * the raw size of images that Glance stores compressed.
 */
function compareRuns(quarry: MethodResult | undefined, baseline: MethodResult | undefined): Savings | null {
  if (!quarry?.sources || baseline?.finished !== quarry.finished) return null;
  return savingsOf({ requestedBytes: baseline.storeBytes, sentBytes: quarry.storeBytes });
}

function outcomeOf(result: MethodResult | undefined): LoadTestOutcome {
  const { makespanSeconds = 0, storeBytes = 0, finished = 0, unshelves = [], wrongBytes = 0 } = result ?? {};
  const durationMs = 1000 * makespanSeconds;
  return { durationMs, storeBytes, unshelves: unshelves.length, finished, wrongBytes };
}

/**
 * Returns each host's final state from the harness's own timings, so no seeder is required. The reported cause is that
 * of the host's longest unshelve.
 */
function hostsAtEnd(
  result: MethodResult | undefined,
  recording: Recording | undefined,
  stormMs: number,
): readonly HostProgress[] {
  return [...Map.groupBy(result?.unshelves ?? [], ({ host }) => host)].map(([host, unshelves]) => {
    const done = unshelves.filter(({ seconds }) => seconds !== undefined);
    const periods = unshelves.map(({ startedSeconds, seconds }) => ({
      fromMs: 1000 * startedSeconds,
      toMs: Math.max(1000 * startedSeconds, seconds === undefined ? stormMs : 1000 * (startedSeconds + seconds)),
    }));
    const bytesBySource = recording?.sourcesByHost?.get(host) ?? NO_BYTES;
    const [longest] = unshelves.toSorted((a, b) => (b.seconds ?? stormMs) - (a.seconds ?? stormMs));
    return {
      host,
      zone: '',
      downloads: { running: 0, done: done.length, failed: unshelves.length - done.length },
      totalBytes: (arrivedBytes({ bytesBySource }) * unshelves.length) / Math.max(1, done.length),
      bytesBySource,
      elapsedMs: coveredMs(periods),
      etaMs: null,
      cause: longest?.cause ?? '',
      bottleneck: longest?.bottleneck,
    };
  });
}

function problemsOf(result: MethodResult): readonly Problem[] {
  const { name, failures, wrongBytes, cpuIdlePercent, notes } = result;
  const who = { quarry: 'With Quarry', direct: 'Without Quarry' }[name] ?? `With ${name}`;
  const [first] = moveToFront(failures, ({ isExpected }) => isExpected);
  const problems: Problem[] = notes.map((note) => ({ level: 'warning', text: `${who}: ${note}.` }));
  if (wrongBytes > 0)
    problems.push({
      level: 'error',
      text: `This load test failed. ${who}, the downloaded images contained ${counted(wrongBytes, 'corrupt byte')}.`,
    });
  if (first) {
    const text = `${who}, ${counted(failures.length, 'unshelve')} did not finish. First failure: ${first.failure}.`;
    problems.push({ level: first.isExpected ? 'error' : 'warning', text });
  }
  if (cpuIdlePercent < IDLE_LIMIT_PERCENT) {
    const text = `${who}, the CPUs were the bottleneck (${cpuIdlePercent.toFixed(0)}% idle), because all hosts in a load test share one machine.`;
    problems.push({ level: 'warning', text });
  }
  return problems;
}
