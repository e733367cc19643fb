import type { ScanReport, StormCase, StormEstimate } from '@quarry/dedup';
import { formatBytes, formatDuration, formatRate } from '@quarry/runtime';
import { textTable } from '../../cli/terminal.ts';

/** Formats the output of `quarry scan`: the deduplication savings and an estimate for an unshelve storm. */
export function scanText(report: ScanReport, storm: StormEstimate | undefined, isStopped: boolean): string {
  const blocks = [
    readText(report, isStopped),
    dedupText(report),
    ...(storm ? [stormText(storm)] : []),
    ...(report.failures.length > 0 ? [failuresText(report)] : []),
  ];
  return blocks.join('\n\n');
}

function readText(
  { images, foundBytes, readBytes, seconds, chunks, ...report }: ScanReport,
  isStopped: boolean,
): string {
  const { found, chosen, read } = images;
  const rate = formatRate(readBytes / Math.max(seconds, 0.001));
  const lines = [
    `${isStopped ? 'stopped: ' : ''}read ${read} of ${found} images, ${formatBytes(readBytes)} of ${formatBytes(foundBytes)}, in ${formatDuration(seconds * 1000)} (${rate})`,
    `${percent(report.zeroBytes, readBytes)} of the data is zeros, which Quarry neither stores nor transfers. The rest is ${chunks} chunks`,
  ];
  if (read < found && chosen === found && !isStopped) lines.push('the results exclude images that could not be read');
  else if (read < found)
    lines.push('only a random sample of the images was read, so results for all images are given as a range');
  if (report.keptOneIn > 1)
    lines.push(
      `only 1 in ${report.keptOneIn} chunks fit in memory, so the unique size has a margin of error of ${percent(report.uniqueBytesError, report.uniqueBytes)} (95% confidence)`,
    );
  return lines.join('\n');
}

function dedupText({ scopes, uniqueBytes, readBytes, zeroBytes, ...report }: ScanReport): string {
  const row = (name: string, images: number, bytes: number, zeros: number, unique: number): string[] => [
    name,
    String(images),
    formatBytes(bytes),
    formatBytes(zeros),
    formatBytes(unique),
    times(bytes - zeros, unique),
  ];
  const rows = scopes
    .slice(0, 20)
    .map((scope) => row(scope.dedupScope, scope.images, scope.imageBytes, scope.zeroBytes, scope.uniqueBytes));
  if (scopes.length > 20) rows.push([`${scopes.length - 20} more`, '', '', '', '', '']);
  if (scopes.length > 1) rows.push(row('all', report.images.read, readBytes, zeroBytes, uniqueBytes));
  const lines = [textTable(['scope', 'images', 'size', 'zeros', 'unique', 'dedup'], rows)];
  if (report.images.read < report.images.found)
    lines.push(`all ${report.images.found} images: ${between(report.allUniqueBytes)} unique`);
  if (report.behindBordersBytes > 0)
    lines.push(
      `${formatBytes(report.behindBordersBytes)} is stored more than once, because private images share only public data across dedup scopes`,
    );
  return lines.join('\n');
}

function stormText({ unshelves, hosts, today, cold, baseCached, ...links }: StormEstimate): string {
  const row = (name: string, { storeBytes, seconds }: StormCase): string[] => [
    name,
    formatBytes(storeBytes),
    formatDuration(seconds * 1000),
  ];
  const rows = [row('without Quarry', today), row('Quarry, cold cache', cold), row('Quarry, base cached', baseCached)];
  const { linkBytesPerSecond, originBytesPerSecond } = links;
  return [
    `${unshelves} concurrent unshelves on ${hosts} hosts with ${formatRate(linkBytesPerSecond)} each, and a Glance store link of ${formatRate(originBytesPerSecond)}`,
    textTable(['', 'read from store', 'transfer time'], rows),
  ].join('\n');
}

function failuresText({ failures }: ScanReport): string {
  const lines = failures.slice(0, 10).map(({ image, message }) => `could not read ${image}: ${message}`);
  if (failures.length > 10) lines.push(`and ${failures.length - 10} more`);
  return lines.join('\n');
}

function between({ least, most }: ScanReport['allUniqueBytes']): string {
  return formatBytes(least) === formatBytes(most) ? formatBytes(most) : `${formatBytes(least)} to ${formatBytes(most)}`;
}

function times(bytes: number, unique: number): string {
  return unique === 0 ? '-' : `${(bytes / unique).toFixed(2)}x`;
}

function percent(part: number, whole: number): string {
  return whole === 0 ? '0%' : `${((100 * part) / whole).toFixed(1)}%`;
}
