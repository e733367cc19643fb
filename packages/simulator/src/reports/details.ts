/** Reports on the scheduler's behavior, for `--details` and `--chaos`. */
import { formatBytes } from '@quarry/runtime';
import { bottleneckNameOf, commands, describeShelved } from '@quarry/scenario';
import type { Bound } from '@quarry/scenario';
import type { ChaosOutcome, ChaosSummary } from '../chaos/run-chaos.ts';
import type { SimulationResult } from '../simulation.ts';

/** Reports list at most this many failed unshelves, and this many invariant violations per seed. */
const MAX_LISTED_FAILURES = 20;
const MAX_LISTED_PER_SEED = 5;

/** Builds the scheduler's part of the `--json` output. Infinite values are serialized as null. */
export function detailsJson(result: SimulationResult, realSeconds: number): Record<string, unknown> {
  const { report, rereadChunks, events, notes, broken, unshelves, shelved } = result;
  const failed = unshelves.filter(({ endedMs, why }) => endedMs === undefined || why !== undefined);
  return {
    ...report,
    realSeconds,
    shelved,
    rereadChunks,
    events,
    notes,
    broken,
    failed: failed.slice(0, MAX_LISTED_FAILURES),
  };
}

export function detailsText({ report, ...result }: SimulationResult, bound: Bound, realSeconds: number): string {
  const again = Object.entries(result.rereadChunks).map(([reason, chunks]) => `${reason} ${chunks}`);
  const rows: readonly (readonly [string, string])[] = [
    ['scenario', `${report.scenario}, seed ${report.seed}`],
    ['hosts', String(report.hosts)],
    ['finished', `${report.finished} of ${result.unshelves.length} unshelves, ${report.expectedToFinish} expected`],
    [
      'makespan',
      `${seconds(report.makespanSeconds)} / bound ${seconds(report.boundSeconds)} = ${report.ratio.toFixed(3)} (bound by ${bottleneckNameOf(bound)})`,
    ],
    ['p50, p99', `${seconds(report.p50Seconds)}, ${seconds(report.p99Seconds)}`],
    [
      'origin',
      `${formatBytes(report.originBytes)} sent to hosts for ${formatBytes(report.uniqueBytes)} of unique data (${report.originAmplification.toFixed(4)}x)`,
    ],
    ...(result.shelved ? [['shelved', describeShelved(result.shelved, report.originBytes)] as const] : []),
    ['re-read', again.length === 0 ? 'no chunk was read from the Glance store twice' : `${again.join(', ')} chunks`],
    ['duplicates', formatBytes(report.duplicateBytes)],
    ['cross-zone', formatBytes(report.crossZoneBytes)],
    ['counters', Object.entries(result.notes).flat().join(' ')],
    ['invariants', report.invariantsBroken === 0 ? 'all hold' : `${report.invariantsBroken} violations`],
    ['wall time', `${realSeconds.toFixed(1)} s, ${result.events} events`],
  ];
  return rows.map(([name, value]) => `${name.padEnd(12)}${value}`).join('\n');
}

export function violationLines({ broken }: SimulationResult): readonly string[] {
  return broken.map(({ atMs, name, message }) => `VIOLATION at ${seconds(atMs / 1000)}: ${name}: ${message}`);
}

/** Returns the command that reproduces one `--chaos` run. */
export function replayOf(seed: number): string {
  return `${commands.simulate} --chaos --seed ${seed}`;
}

export function chaosFailureText({ seed, broken, crash }: ChaosOutcome): string {
  const lines = broken
    .slice(0, MAX_LISTED_PER_SEED)
    .map(({ atMs, name, message }) => `  at ${(atMs / 1000).toFixed(3)} s: ${name}: ${message}`);
  if (broken.length > MAX_LISTED_PER_SEED) lines.push(`  and ${broken.length - MAX_LISTED_PER_SEED} more`);
  if (crash !== undefined) lines.push(...crash.split('\n').map((text) => `  ${text}`));
  return [`seed ${seed} FAILED`, ...lines, `  to reproduce: ${replayOf(seed)}`].join('\n');
}

export function chaosText(summary: ChaosSummary, wantedRuns: number, realSeconds: number): string {
  const { runs, fromSeed, failures, unshelves, expectedToFinish, finished, events } = summary;
  const failed = `${failures.length} FAILED: ${failures.map(({ seed }) => seed).join(' ')}`;
  const stopped = runs < wantedRuns ? ` (stopped early, ${wantedRuns - runs} not run)` : '';
  return [
    `${runs} seeds starting at ${fromSeed}: ${failures.length === 0 ? 'no invariant violations' : failed}${stopped}`,
    `${finished} of ${unshelves} unshelves finished, ${expectedToFinish} expected`,
    `${events} events in ${realSeconds.toFixed(1)} s`,
  ].join('\n');
}

function seconds(value: number): string {
  return `${value.toFixed(value < 10 ? 3 : 2)} s`;
}
