/** Formats the image selection that `quarry prefetch --popular` prints first. */
import { formatBytes } from '@quarry/runtime';
import { absentHostsText } from '../../cli/absent-hosts.ts';
import type { AbsentHost } from '../../cli/absent-hosts.ts';
import type { Names } from '../../cli/feature-cli.ts';
import { shortened, textTable } from '../../cli/terminal.ts';
import type { PopularImage, PopularReport } from './api.ts';

export interface ShownPopular extends PopularReport {
  /** The hosts that are offline. */
  readonly absent: readonly AbsentHost[];
}

const HEADINGS = ['name', 'id', 'size', 'requests per day'];
/** Image names are chosen by users and can be long. */
const MAX_NAME_LENGTH = 40;

export function popularText(
  { selected, unsigned, ofProjects, unreachable, absent }: ShownPopular,
  names: Pick<Names, 'host'>,
): string {
  const parts = [
    selected.length > 0
      ? `Most requested public images:\n${textTable(HEADINGS, selected.map(rowOf))}`
      : 'No public images are popular yet, so there is nothing to prefetch. To choose one, run "quarry prefetch IMAGE".\nOnly requests on approved hosts count. To list the hosts, run "quarry hosts".',
  ];
  if (unsigned.length > 0) parts.push(unsignedText(unsigned));
  if (ofProjects.length > 0) parts.push(projectsText(ofProjects));
  const missing = [...unreachable.map((peer) => names.host(peer)), ...absent.map((host) => absentHostsText([host]))];
  if (missing.length > 0)
    parts.push(`These hosts did not respond, so their requests may not be counted: ${missing.join(', ')}`);
  return parts.join('\n\n');
}

function unsignedText(images: readonly PopularImage[]): string {
  return [
    'Skipped because no seeder has signed them as public images ("quarry watch --stage skipped" may show why):',
    textTable(HEADINGS, images.map(rowOf)),
  ].join('\n');
}

function projectsText(images: readonly PopularImage[]): string {
  const rows = images.map((image) => [...rowOf(image), image.project ?? '']);
  return [
    'Most requested snapshots and project images (not prefetched, because they are not public):',
    textTable([...HEADINGS, 'project'], rows),
    'To prefetch one of them, run "quarry prefetch ID --hosts HOST,HOST".',
  ].join('\n');
}

function rowOf({ name, image, imageBytes, perDay }: PopularImage): string[] {
  return [shortened(name, MAX_NAME_LENGTH), image, formatBytes(imageBytes), perDay.toFixed(1)];
}
