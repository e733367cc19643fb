import { counted, formatBytes } from '@quarry/runtime';
import { FULL_FRACTION, isGoodMonth, evaluateMonth } from './evaluate-month.ts';
import { sumOf, type DayResult, type MonthResult } from './month-result.ts';

/** Formats the one-line summary of a completed day. */
export function dayText({ day, shelves, unshelves, storeBytes, aloneBytes, events, isTruncated }: DayResult): string {
  const prepared = unshelves.filter(({ isPrepared }) => isPrepared).length;
  const wrong = unshelves.filter(({ isRight }) => !isRight).length;
  return [
    `Day ${day}: ${counted(shelves, 'shelve')}, ${prepared} of ${unshelves.length} disks prepared`,
    `${formatBytes(storeBytes)} read from the store (without Quarry: ${formatBytes(aloneBytes)})`,
    ...(wrong > 0 ? [counted(wrong, 'CORRUPT disk')] : []),
    ...events,
    ...(isTruncated ? ['the daemons did not become idle'] : []),
  ].join(', ');
}

export function monthTitle({ days, hosts, seeders, projects, seed }: MonthResult): string {
  const actions = counted(
    sumOf(days, ({ shelves }) => shelves),
    'shelve',
  );
  return `${days.length} days with ${actions}: ${hosts} hosts, ${seeders} seeders, ${projects} projects, seed ${seed}`;
}

/** Returns notes about the first day, cache usage and the search for private data. */
export function monthNotes(result: MonthResult): readonly string[] {
  const { days, oldSnapshots, hostCacheBytes, seederCacheBytes } = result;
  const { atEnd, afterDeletingAll } = result.privateBytes;
  const machines = Object.keys(days[0]?.cacheParts ?? {});
  const fullness = machines.map((name) => {
    const full = days.filter(({ cacheParts }) => (cacheParts[name] ?? 0) >= FULL_FRACTION);
    return full[0] ? `${name} ${full.length} (first on day ${full[0].day})` : `${name} NEVER`;
  });
  return [
    `The test started with ${oldSnapshots} pre-existing snapshots. ${days.slice(0, 1).map(dayText).join('')}.`,
    `Cache size: ${formatBytes(hostCacheBytes)} per host, ${formatBytes(seederCacheBytes)} per seeder.`,
    `Days with a full cache before the mass unshelve, out of ${days.length}: ${fullness.join(', ')}.`,
    `The search for private data found ${formatBytes(atEnd.livingBytes)} from existing images and base files, ` +
      `and ${formatBytes(atEnd.sharedBytes)} from deleted images in packs that are still in use.`,
    ...[...new Set([...atEnd.files, ...afterDeletingAll.files])].map(
      (path) => `Private data was left behind in ${path}`,
    ),
  ];
}

export function monthText(result: MonthResult): string {
  const header = ['check (from day 2)', 'measured', 'target', ''];
  const rows = evaluateMonth(result).map((row) => [row.what, row.measured, row.wanted, row.isMet ? 'ok' : 'FAILED']);
  const widths = header.map((_, column) => Math.max(...[header, ...rows].map((cells) => cells[column]?.length ?? 0)));
  const table = [header, ...rows].map((cells) => cells.map((cell, column) => cell.padEnd(widths[column] ?? 0)));
  const verdict = isGoodMonth(result) ? 'The month test passed.' : 'The month test FAILED.';
  const lines = table.map((cells) => cells.join('  ').trimEnd());
  return [monthTitle(result), '', ...lines, '', ...monthNotes(result), verdict].join('\n');
}
