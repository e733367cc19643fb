import { counted, formatBytes } from '@quarry/runtime';
import { FULL_PART, isGoodMonth, evaluateMonth } from './evaluate-month.ts';
import { sumOf, type DayResult, type MonthResult } from './month-result.ts';

/** Formats the one-line summary of a completed day. */
export function dayText({ day, shelves, unshelves, storeBytes, aloneBytes, events, isTruncated }: DayResult): string {
  const prepared = unshelves.filter(({ isPrepared }) => isPrepared).length;
  const wrong = unshelves.filter(({ isRight }) => !isRight).length;
  return [
    `Day ${day}: ${counted(shelves, 'shelve')}, ${prepared} of ${unshelves.length} disks prepared`,
    `${formatBytes(storeBytes)} from the store (Nova alone: ${formatBytes(aloneBytes)})`,
    ...(wrong > 0 ? [counted(wrong, 'WRONG disk')] : []),
    ...events,
    ...(isTruncated ? ['the daemons did not come to rest'] : []),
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
    const full = days.filter(({ cacheParts }) => (cacheParts[name] ?? 0) >= FULL_PART);
    return full[0] ? `${name} on ${full.length} (first on day ${full[0].day})` : `${name} NEVER`;
  });
  return [
    `The month began with ${oldSnapshots} old snapshots. ${days.slice(0, 1).map(dayText).join('')}.`,
    `Hosts have ${formatBytes(hostCacheBytes)} of cache, and seeders ${formatBytes(seederCacheBytes)}.`,
    `Full caches, of ${days.length} mornings: ${fullness.join(', ')}.`,
    `The search found ${formatBytes(atEnd.livingBytes)} of living snapshots and base files, and ` +
      `${formatBytes(atEnd.sharedBytes)} of deleted snapshots in packs that these use.`,
    ...[...new Set([...atEnd.files, ...afterDeletingAll.files])].map((path) => `Private bytes were left in ${path}`),
  ];
}

export function monthText(result: MonthResult): string {
  const header = ['from the second day on', 'measured', 'wanted', ''];
  const rows = evaluateMonth(result).map((row) => [row.what, row.measured, row.wanted, row.isMet ? 'ok' : 'MISSED']);
  const widths = header.map((_, column) => Math.max(...[header, ...rows].map((cells) => cells[column]?.length ?? 0)));
  const table = [header, ...rows].map((cells) => cells.map((cell, column) => cell.padEnd(widths[column] ?? 0)));
  const verdict = isGoodMonth(result) ? 'The month is good.' : 'The month has FAILED.';
  const lines = table.map((cells) => cells.join('  ').trimEnd());
  return [monthTitle(result), '', ...lines, '', ...monthNotes(result), verdict].join('\n');
}
