import type { ScannedImage, ScanReport } from '@quarry/dedup';
import { counted, formatBytes, formatDuration, sumBy } from '@quarry/runtime';
import { shortened, shortId, textTable } from '../../cli/terminal.ts';

/** The maximum number of base images, snapshots and problems of each kind to list. */
const MAX_LISTED = 10;
const MAX_NAME_LENGTH = 48;

/** Formats the output of `quarry scan`, which ends with the values for the sizing formula and for a scenario file. */
export function scanText(report: ScanReport & { readonly isStopped: boolean }): string {
  const snapshots = report.images.filter(({ role }) => role === 'snapshot');
  const bases = report.images.filter(({ role }) => role !== 'snapshot');
  const all = counted(report.sizing.snapshots, 'snapshot');
  const read = snapshots.length < report.sizing.snapshots ? `${snapshots.length} of ${all}` : all;
  const readBytes = formatBytes(sumBy(report.images, ({ imageBytes }) => imageBytes));
  const duration = formatDuration(report.seconds * 1000);
  const blocks = [
    `${report.isStopped ? 'Stopped. ' : ''}Read ${counted(bases.length, 'base image')} and ${read} (${readBytes}) in ${duration}.`,
    imagesText(bases, snapshots),
    problemsText(report, snapshots),
    sizingText(report),
    scenarioText(report),
    'Next: put these tables into the scenario in docs/load-harness.md, and set the snapshot count to your number of unshelves.',
  ];
  return blocks.filter((block) => block !== '').join('\n\n');
}

function imagesText(bases: readonly ScannedImage[], snapshots: readonly ScannedImage[]): string {
  const largest = (images: readonly ScannedImage[]): ScannedImage[] =>
    images.toSorted((a, b) => b.storedBytes - a.storedBytes).slice(0, MAX_LISTED);
  const rows = [...largest(bases), ...largest(snapshots)].map((image) => [
    shortened(image.name, MAX_NAME_LENGTH),
    shortId(image),
    image.role,
    formatBytes(image.imageBytes),
    formatBytes(image.storedBytes),
  ]);
  const table = textTable(['image', 'id', 'role', 'file size', 'in cache'], rows);
  const omitted = bases.length + snapshots.length - rows.length;
  return omitted > 0 ? `${table}\nand ${counted(omitted, 'smaller image')}, which --json lists` : table;
}

function problemsText({ images, failures, isTooHigh }: ScanReport, snapshots: readonly ScannedImage[]): string {
  const unconverted = images.filter(({ conversionProblem }) => conversionProblem !== null);
  const truncated = images.filter(({ isTruncated }) => isTruncated).map(labelOf);
  const withoutBase = snapshots.filter(({ base }) => base === null);
  const reasons = [
    ...limited(unconverted.map((image) => `Cannot convert ${labelOf(image)} to raw: ${image.conversionProblem}`)),
    ...limited(withoutBase.map((image) => `The base image of ${labelOf(image)} is unknown, deleted or unreadable`)),
    ...(withoutBase.length > 0 ? ['To compare snapshots with a base image of your choice, use --base'] : []),
  ];
  return [
    ...limited(failures.map(({ image, message }) => `Excluded ${image}: ${message}`)),
    ...limited(
      truncated.map(
        (label) =>
          `Warning: ${label} is truncated or corrupt, so the estimate is unreliable. Run "qemu-img check" on it.`,
      ),
    ),
    ...(isTooHigh ? ['Warning: the estimate is too high, because some images could not be compared.'] : []),
    ...reasons.map((reason) => `  ${reason}`),
  ].join('\n');
}

function sizingText({ sizing: { snapshots, deltaBytes, deltaErrorBytes, baseImageBytes } }: ScanReport): string {
  const error = deltaErrorBytes === null ? 'unknown' : formatBytes(deltaErrorBytes);
  const sampling = deltaErrorBytes === 0 ? '' : ` (standard error of the sample: ${error})`;
  return [
    'For the sizing formula (docs/sizing.md):',
    `  snapshots    ${snapshots}`,
    `  delta        ${formatBytes(deltaBytes)} per replica, on average${sampling}`,
    `  base images  ${formatBytes(baseImageBytes)} in total`,
  ].join('\n');
}

function scenarioText({ scenario }: ScanReport): string {
  const tables = scenario.images.map((image) =>
    ['[[images]]', ...Object.entries(image).map(([key, value]) => `${key} = ${JSON.stringify(value)}`)].join('\n'),
  );
  return `For a scenario file:\n\n${tables.join('\n\n')}`;
}

function limited(lines: readonly string[]): readonly string[] {
  return lines.length > MAX_LISTED ? [...lines.slice(0, MAX_LISTED), `and ${lines.length - MAX_LISTED} more`] : lines;
}

function labelOf({ image, name }: ScannedImage): string {
  return image === name ? name : `${name} (${image})`;
}
