/** The simulator's main report, which compares a storm with and without Quarry. */
import { counted, formatBytes, formatDuration } from '@quarry/runtime';
import { formatLinkRate } from '@quarry/scenario';
import type { Prediction } from '../predict.ts';
import type { Bottleneck, Resource, SimulationResult } from '../simulation.ts';

/** The stable fields of the `--json` output. docs/load-harness.md documents them. */
export interface Summary {
  readonly scenario: string;
  readonly hosts: number;
  readonly unshelves: number;
  readonly finished: number;
  readonly completionSeconds: number;
  readonly storeBytes: number;
  readonly seederBytes: number;
  readonly peerBytes: number;
  readonly bottleneck: Resource;
  readonly withoutQuarry: Pick<Summary, 'completionSeconds' | 'storeBytes' | 'bottleneck'>;
}

export function summarize({ quarry, stockNova }: Prediction): Summary {
  const { report, outcome } = quarry;
  return {
    scenario: report.scenario,
    hosts: report.hosts,
    unshelves: quarry.unshelves.length,
    finished: report.finished,
    completionSeconds: outcome.completionMs / 1000,
    storeBytes: outcome.storeBytes,
    seederBytes: receivedFrom('seeder', quarry),
    peerBytes: receivedFrom('peer', quarry),
    bottleneck: outcome.bottleneck.resource,
    withoutQuarry: {
      completionSeconds: stockNova.completionMs / 1000,
      storeBytes: stockNova.storeBytes,
      bottleneck: stockNova.bottleneck.resource,
    },
  };
}

function receivedFrom(source: 'peer' | 'seeder', { receivedBytes }: SimulationResult): number {
  return Math.round(receivedBytes.reduce((sum, bySource) => sum + bySource[source], 0));
}

/** Each resource's display name, and the scenario key that changes it. */
const resources: Readonly<Record<Resource, { readonly name: string; readonly key: string }>> = {
  storeLink: { name: "the Glance store's link", key: 'origin.rate' },
  storeLimit: { name: "Quarry's limit on the Glance store", key: 'origin.budget' },
  seederLink: { name: "the seeders' link", key: 'origin.rate' },
  seederCpu: { name: 'the main thread of the busiest seeder', key: 'origin.seeders' },
  hostCpu: { name: 'the CPU of the busiest host', key: 'hosts.cores' },
  hostDisk: { name: 'the disk of the busiest host', key: 'hosts.diskWrite' },
  hostDiskRead: { name: 'verification on the disk of the busiest host', key: 'hosts.diskRead' },
  hostLink: { name: 'the link of the busiest host', key: 'hosts.link' },
  zoneLink: { name: 'the uplink of the busiest zone', key: 'zones.oversubscription' },
  nova: { name: "Nova's own time per unshelve", key: 'hosts.novaTime' },
  arrivals: { name: 'the arrival of the requests', key: 'unshelves.at and unshelves.over' },
};

/** A resource that accounts for less of the completion time than this does not explain it. */
const DOMINANT_FRACTION = 0.5;

export function bottleneckText({ resource, fraction }: Bottleneck): string {
  const { name, key } = resources[resource];
  const text = `${name} (${Math.round(100 * fraction)}% of the time; set by ${key})`;
  return fraction < DOMINANT_FRACTION ? `no single resource. The largest factor is ${text}` : text;
}

/** Explains how the results should be read, in complete sentences. */
export function caveatsOf({ cloud, quarry }: Prediction): readonly string[] {
  const unfinished = quarry.unshelves.length - quarry.report.finished;
  return [
    ...(unfinished > 0
      ? [`With Quarry, ${counted(unfinished, 'unshelve')} did not finish. The time covers the others.`]
      : []),
    ...(quarry.outcome.bottleneck.resource === 'nova'
      ? ['Nova probably takes longer when it starts many instances together. Measure that, and set hosts.novaTime.']
      : []),
    ...(cloud.hasFaults ? ["The scenario's faults apply only to the run with Quarry."] : []),
  ];
}

export function summaryText(prediction: Prediction): string {
  const { cloud, quarry, stockNova } = prediction;
  const { scenario, unshelves, hosts, storeBytes, seederBytes, peerBytes } = summarize(prediction);
  const row = (name: string, without: string, withQuarry: string): string =>
    `${name.padEnd(26)}${without.padStart(16)}${withQuarry.padStart(16)}`;
  const dead = cloud.deadHosts > 0 ? ` (${cloud.deadHosts} of them dead)` : '';
  return [
    `${scenario}: ${counted(unshelves, 'unshelve')} on ${counted(hosts, 'host')}${dead}`,
    '',
    row('', 'Without Quarry', 'With Quarry'),
    row('Completion time', timeText(stockNova.completionMs), timeText(quarry.outcome.completionMs)),
    row('Read from the Glance store', formatBytes(stockNova.storeBytes), formatBytes(storeBytes)),
    row('Sent by seeders', '-', formatBytes(seederBytes)),
    row('Sent between hosts', '-', formatBytes(peerBytes)),
    '',
    `Bottleneck without Quarry: ${bottleneckText(stockNova.bottleneck)}`,
    `Bottleneck with Quarry: ${bottleneckText(quarry.outcome.bottleneck)}`,
    '',
    ...caveatsOf(prediction),
    ...assumptionLines(prediction),
  ].join('\n');
}

/** Repeats the inputs that matter most, including defaults that the scenario file does not show. */
function assumptionLines({ cloud }: Prediction): readonly string[] {
  const count = cloud.imageBytes.length;
  const imageBytes = cloud.imageBytes.reduce((sum, bytes) => sum + bytes, 0);
  const delta = `, with a delta of ${formatBytes(cloud.deltaBytes / count)}. They use ${counted(cloud.baseImages, 'base image')}`;
  const disks = cloud.cloneDisks ? 'cloned (XFS)' : 'copied (no XFS)';
  return [
    'Assumptions:',
    `  Links: ${formatLinkRate(cloud.hostLink)} per host, and ${formatLinkRate(cloud.storeLink)} for the store.`,
    `  Images: ${formatBytes(imageBytes / count)} on average${cloud.baseImages > 0 ? delta : ''}.`,
    `  Unshelves on a host that holds a replica: ${cloud.onReplicaHost}. Disks are ${disks}.`,
    `  Nova needs ${formatDuration(cloud.novaMs)} per unshelve. Its conversion of each image without Quarry is not included.`,
  ];
}

/** Uses whole minutes for long storms, because more digits would overstate the precision. */
function timeText(ms: number): string {
  const minutes = ms / 60_000;
  return minutes >= 10 && minutes < 600 ? `${Math.round(minutes)} min` : formatDuration(ms);
}
