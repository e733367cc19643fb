import { counted, formatBytes, formatDuration } from '@quarry/runtime';
import type { Names } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import type { ImageHosts } from './batch-needs.ts';
import type { Plan } from './make-plan.ts';

/** Hosts shown of each image: the rest hold less. */
const SHOWN_HOSTS = 5;

/** A plan for people: what it comes to first, then tables, then what it rests on. */
export function planText(plan: Plan, names: Pick<Names, 'host'>): string {
  const { expected, bound, unshelves, hosts } = plan;
  return [
    `${counted(unshelves.length, 'unshelve')} on ${counted(hosts.length, 'host')}: ${expectedWords(plan)}`,
    plan.neededBytes === 0
      ? 'Nothing to download: the hosts have these images.'
      : `${formatBytes(plan.neededBytes)} to download${storeText(plan)}. It takes at least ${timeText(bound.seconds)}, because of ${bound.by}`,
    howText(expected.how),
    '',
    textTable(
      ['host', 'zone', 'unshelves', 'held', 'from hosts', 'from seeder', 'from Glance', 'done after'],
      hosts.map((host) => [
        names.host(host.peer),
        host.zone,
        String(host.unshelves),
        formatBytes(host.localBytes),
        formatBytes(host.peerBytes),
        formatBytes(host.unheldBytes - host.glanceBytes),
        formatBytes(host.glanceBytes),
        timeText(host.endSeconds),
      ]),
    ),
    '',
    textTable(
      ['image', 'host', 'begins', 'size', 'missing', 'done after'],
      unshelves.map((one) => [
        one.image,
        names.host(one.peer),
        timeText(one.atSeconds),
        formatBytes(one.imageBytes),
        formatBytes(one.missingBytes),
        timeText(one.endSeconds),
      ]),
    ),
    '',
    bestText(plan.images, names),
    '',
    ...plan.warnings,
    ...plan.assumptions,
  ]
    .join('\n')
    .trimEnd();
}

function expectedWords({ expected: { seconds } }: Plan): string {
  return seconds === null
    ? 'not all can finish, because no host has all of their chunks'
    : `expected to finish after ${timeText(seconds)}`;
}

function storeText({ storeBytes, glanceBytes }: Plan): string {
  const parts = [
    { bytes: storeBytes - glanceBytes, from: 'the seeder' },
    { bytes: glanceBytes, from: 'Glance' },
  ];
  return parts.map(({ bytes, from }) => (bytes > 0 ? `, ${formatBytes(bytes)} of it from ${from}` : '')).join('');
}

function howText(how: Plan['expected']['how']): string {
  if (how.kind === 'formula') return 'the time is estimated, because there is too much to simulate';
  return how.parts === 1
    ? 'the time comes from a simulation of all chunks'
    : `the time comes from a simulation of every ${how.parts}th chunk`;
}

function bestText(images: readonly ImageHosts[], names: Pick<Names, 'host'>): string {
  const rows = images.flatMap(({ image, wantedBytes, hosts }) =>
    hosts
      .filter(({ heldBytes }) => heldBytes > 0)
      .slice(0, SHOWN_HOSTS)
      .map(({ peer, zone, heldBytes, missingBytes }) => [
        image,
        names.host(peer),
        zone,
        `${((100 * heldBytes) / Math.max(1, wantedBytes ?? 0)).toFixed(1)} %`,
        formatBytes(missingBytes),
      ]),
  );
  if (rows.length === 0) return 'no compute host has any of it yet';
  return textTable(['image', 'best on', 'zone', 'held', 'missing there'], rows);
}

function timeText(seconds: number | null): string {
  return seconds === null ? 'never' : formatDuration(seconds * 1000);
}
