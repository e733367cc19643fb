/** Builds the data for `--report`, in the format of the load test's report. */
import { resample, sampleIntervalMs } from '@quarry/console/build-report';
import type { LoadTestOutcome, LoadTestReport } from '@quarry/console/build-report';
import { counted, coveredMs } from '@quarry/runtime';
import type { HostProgress } from '@quarry/summaries';
import type { Prediction } from '../predict.ts';
import type { Outcome } from '../simulation.ts';
import { violationLines } from './details.ts';
import { bottleneckText, caveatsOf, summarize } from './summary.ts';

/** `text` is the command's text output. */
export function htmlReport(prediction: Prediction, text: string): LoadTestReport {
  const { cloud, quarry, stockNova } = prediction;
  const { scenario, unshelves, finished, hosts } = summarize(prediction);
  const everyMs = sampleIntervalMs(Math.max(quarry.outcome.completionMs, stockNova.completionMs));
  const samplesOf = ({ storeTimeline, storeBytes, completionMs }: Outcome): readonly number[] => {
    const endMs = everyMs * Math.ceil(completionMs / everyMs);
    return resample([...storeTimeline.filter(({ atMs }) => atMs < endMs), { atMs: endMs, bytes: storeBytes }], everyMs);
  };
  const outcomeOf = ({ completionMs, storeBytes }: Outcome): Omit<LoadTestOutcome, 'finished'> => ({
    durationMs: completionMs,
    storeBytes,
    unshelves,
    wrongBytes: 0,
  });
  const finite = (rate: number): number | null => (rate < Infinity ? rate : null);
  return {
    title: `Simulation "${scenario}": ${counted(unshelves, 'unshelve')} on ${counted(hosts, 'host')}`,
    about: cloud.about,
    simulated: {
      bottleneck: bottleneckText(quarry.outcome.bottleneck),
      baselineBottleneck: bottleneckText(stockNova.bottleneck),
      isStoreBottleneck: quarry.outcome.bottleneck.resource.startsWith('store'),
    },
    quarry: { ...outcomeOf(quarry.outcome), finished },
    baseline: { ...outcomeOf(stockNova), finished: unshelves, sentBytes: samplesOf(stockNova) },
    store: {
      everyMs,
      sentBytes: samplesOf(quarry.outcome),
      deliveredBytes: [],
      limitBytesPerSecond: finite(cloud.storeLimit),
      linkBytesPerSecond: finite(cloud.storeLink),
    },
    saved: null,
    frames: [{ atMs: quarry.outcome.completionMs, hosts: hostsAtEnd(prediction) }],
    problems: [
      ...violationLines(quarry).map((line) => ({ level: 'error' as const, text: line })),
      ...caveatsOf(prediction).map((line) => ({ level: 'warning' as const, text: line })),
    ],
    text,
  };
}

function hostsAtEnd({ cloud, quarry }: Prediction): readonly HostProgress[] {
  const sized = quarry.unshelves.map((unshelve, index) => ({ ...unshelve, bytes: cloud.imageBytes[index] ?? 0 }));
  return Array.from(
    Map.groupBy(sized, ({ host }) => host),
    ([host, unshelves]) => {
      const { peer = 0, seeder = 0, origin = 0 } = quarry.receivedBytes[host] ?? {};
      const done = unshelves.filter(({ runningMs }) => runningMs !== undefined);
      const bytesOf = (some: typeof unshelves): number => some.reduce((sum, { bytes }) => sum + bytes, 0);
      const periods = unshelves.map(({ atMs, runningMs = quarry.outcome.completionMs }) => ({
        fromMs: atMs,
        toMs: Math.max(atMs, runningMs),
      }));
      return {
        host: cloud.hostNames[host] ?? '',
        zone: '',
        downloads: { running: 0, done: done.length, failed: unshelves.length - done.length },
        totalBytes: bytesOf(unshelves),
        bytesBySource: { local: Math.max(0, bytesOf(done) - peer - seeder - origin), peer, seeder, origin },
        elapsedMs: coveredMs(periods),
        etaMs: null,
        cause: '',
      };
    },
  );
}
