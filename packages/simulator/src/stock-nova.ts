import { fileBytesOf } from '@quarry/scenario';
import type { Storm, StormUnshelve } from '@quarry/scenario';
import { EventQueue } from './engine/event-queue.ts';
import { FlowNetwork } from './engine/flow-network.ts';
import { Transfer } from './engine/transfer.ts';
import { outcomeAtRealSize, speedUp } from './scaling.ts';
import type { Outcome } from './simulation.ts';
import { findBottleneck } from './world/find-bottleneck.ts';
import { createTopology } from './world/topology.ts';

/** The model is sped up to last about this long. It has no protocol delays, so this affects only its resolution. */
const MODEL_MS = 40_000;
/** A multiple of the flow network's step, so that every sample covers the same number of steps. */
const SAMPLE_MS = 40;

/**
 * Simulates the storm without Quarry: each host downloads each of its images once and in full from the Glance store.
 *
 * The model favors stock Nova. Hosts already have the base images of their snapshots, converting a download takes no
 * time, and neither faults nor Quarry's limits apply.
 */
export function simulateStockNova(original: Storm): Outcome {
  const downloads = firstRequests(original.unshelves);
  const time = estimateMs(original, downloads) / MODEL_MS;
  const unlimited = { ...original.origin, budgetBytesPerSecond: Infinity };
  const storm = speedUp({ ...original, origin: unlimited, unshelves: downloads }, time);
  const queue = new EventQueue();
  const net = new FlowNetwork(queue, 1); // always uses the longest step, because no flow waits for another
  const topology = createTopology(storm);
  let running = downloads.length;
  let lastMs = 0;
  const onDone = (atMs: number): void => {
    running -= 1;
    lastMs = atMs;
  };
  for (const { host, image, atMs } of storm.unshelves) {
    const links = [topology.store, ...topology.path(topology.glance, host), topology.disks[host]];
    queue.at(atMs, () => void new Transfer(net, { bytes: fileBytesOf(storm.images[image]), links, onDone }));
  }
  const storeTimeline: Outcome['storeTimeline'][number][] = [];
  const sample = (): void => {
    storeTimeline.push({ atMs: queue.nowMs, bytes: topology.store.flowBytes });
    if (running > 0) queue.at(queue.nowMs + SAMPLE_MS, sample);
  };
  sample();
  while (queue.runNext(Infinity));

  const lastArrivalMs = original.unshelves.reduce((last, { atMs }) => Math.max(last, atMs / time), 0);
  const completionMs = Math.max(lastMs, lastArrivalMs) + (storm.hostCosts?.novaMs ?? 0);
  const bottleneck = findBottleneck(storm, topology, completionMs);
  const outcome = { completionMs, storeBytes: topology.store.flowBytes, storeTimeline, bottleneck };
  return outcomeAtRealSize(outcome, { bytes: 1, time });
}

/** Omits the requests that Nova serves from its own image cache. */
function firstRequests(unshelves: readonly StormUnshelve[]): StormUnshelve[] {
  const groups = Map.groupBy(unshelves, ({ host, image }) => `${host} ${image}`);
  return [...groups.values()].flatMap((same) => same.slice(0, 1));
}

/** Returns roughly how long the downloads take, from the links of the store and of the busiest host. */
function estimateMs({ images, hosts, origin }: Storm, downloads: readonly StormUnshelve[]): number {
  const bytesOf = (some: readonly StormUnshelve[]): number =>
    some.reduce((sum, { image }) => sum + fileBytesOf(images[image]), 0);
  let seconds = bytesOf(downloads) / origin.bytesPerSecond;
  for (const [host, ofHost] of Map.groupBy(downloads, (download) => download.host)) {
    const { downBytesPerSecond = Infinity, diskWriteBytesPerSecond = Infinity } = hosts[host] ?? {};
    seconds = Math.max(seconds, bytesOf(ofHost) / Math.min(downBytesPerSecond, diskWriteBytesPerSecond));
  }
  return 1000 * seconds + downloads.reduce((last, { atMs }) => Math.max(last, atMs), 0);
}
