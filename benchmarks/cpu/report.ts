import { alignColumns, rounded } from '../bench.ts';
import type { Report } from '../bench.ts';
import { costOf } from './cpu-time.ts';
import type { Cost, Sample } from './cpu-time.ts';

/** Each title says which bytes the time is divided by. */
const titles = {
  shelve: 'a shelve, per GB of the snapshot',
  sign: 'signing its offer (seeder), per GB of the snapshot',
  contiguous: 'an unshelve, per GB of contiguous changes',
  send: 'sending these changes (peer), per GB',
  scattered: 'an unshelve, per GB of scattered changes',
  firstPass: 'a first unshelve, per GB of the base image',
  secondPass: 'a second unshelve, per GB of the base image',
  download: 'a download from the cache, per GB of the image',
} as const;

export type Row = keyof typeof titles;
/** The samples of one build in one round. */
export type Round = Readonly<Record<Row, Sample>>;
type Costs = Readonly<Record<Row, Cost>>;

const rows = Object.keys(titles) as readonly Row[];
/** The process whose main thread a row shows, if that is not the node of the measured host. */
const daemons: Partial<Record<Row, string>> = { sign: 'seeder', send: 'peer' };
const columns = ['all', 'main', 'busiest'] as const;
/** Threads with fewer CPU seconds per GB are only in the JSON. */
const MIN_LISTED_COST = 0.05;

/** `otherRounds` are those of the build to compare with, if there is one. */
export function reportOf(rounds: readonly Round[], otherRounds: readonly Round[] | undefined): Report {
  const costs = costsOf(rounds);
  const ownText = [threadTable('Threads of this build', costs), summaryTable('This build, CPU seconds per GB', costs)];
  if (otherRounds === undefined) return { text: ownText.join('\n\n'), figures: { costs } };
  const otherCosts = costsOf(otherRounds);
  const ratios = byRow((row) => ({
    all: rounded(costs[row].all / otherCosts[row].all),
    main: rounded(costs[row].main / otherCosts[row].main),
    busiest: rounded(costs[row].busiest / otherCosts[row].busiest),
  }));
  const text = [
    threadTable('Threads of the other build', otherCosts),
    ...ownText,
    summaryTable('The other build, CPU seconds per GB', otherCosts),
    summaryTable('This build ÷ the other build', ratios),
  ].join('\n\n');
  return { text, figures: { costs, otherCosts, ratios } };
}

function byRow<T>(valueOf: (row: Row) => T): Readonly<Record<Row, T>> {
  return Object.fromEntries(rows.map((row) => [row, valueOf(row)])) as Record<Row, T>;
}

function costsOf(rounds: readonly Round[]): Costs {
  return byRow((row) => {
    const samples = rounds.map((round) => round[row]);
    return costOf(samples, daemons[row] ?? 'node');
  });
}

function summaryTable(heading: string, values: Readonly<Record<Row, Omit<Cost, 'threads'>>>): string {
  return alignColumns([
    [heading, 'all threads', 'main thread', 'busiest thread'],
    ...rows.map((row) => [titles[row], ...columns.map((column) => values[row][column].toFixed(2))]),
  ]).join('\n');
}

function threadTable(heading: string, costs: Costs): string {
  const linesOf = ({ threads }: Cost): readonly string[] =>
    Object.entries(threads).flatMap(([label, each]) => {
      const listed = each.filter((cost) => cost >= MIN_LISTED_COST).map((cost) => cost.toFixed(2).padStart(7));
      return listed.length > 0 ? `    ${label.padEnd(24)}${listed.join('')}` : [];
    });
  const lines = rows.flatMap((row) => [`  ${titles[row]}`, ...linesOf(costs[row])]);
  return [`${heading}, CPU seconds per GB`, ...lines].join('\n');
}
