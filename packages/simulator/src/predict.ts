import { boundOf, deltaBytesOf, imageBytesOf } from '@quarry/scenario';
import type { Bound, Storm } from '@quarry/scenario';
import { outcomeAtRealSize, resultAtRealSize, speedUp } from './scaling.ts';
import type { Scale } from './scaling.ts';
import type { Outcome, Simulate, SimulationOptions, SimulationResult } from './simulation.ts';
import { simulateStockNova } from './stock-nova.ts';

/** The results of a storm with and without Quarry, in the units of the real cloud. */
export interface Prediction {
  readonly cloud: CloudSummary;
  readonly quarry: SimulationResult;
  readonly stockNova: Outcome;
  /** The lower bound of the model, whose parts show which link determines T*. */
  readonly bound: Bound;
  readonly scale: Scale;
}

/** The inputs that a report repeats, so that the reader can check them. Rates are in bytes per second. */
export interface CloudSummary {
  readonly about: string;
  readonly hostNames: readonly string[];
  readonly deadHosts: number;
  /** Whether the scenario injects faults other than hosts that are dead from the start. */
  readonly hasFaults: boolean;
  /** The fastest host link. */
  readonly hostLink: number;
  readonly storeLink: number;
  readonly storeLimit: number;
  readonly novaMs: number;
  readonly cloneDisks: boolean;
  /** The number of base images that the unshelved snapshots use. */
  readonly baseImages: number;
  /** The number of unshelves on a host that holds a replica. */
  readonly onReplicaHost: number;
  /** The size of each unshelve's image, in the order of `SimulationResult.unshelves`. */
  readonly imageBytes: readonly number[];
  /** The combined size of the unshelves' deltas. */
  readonly deltaBytes: number;
}

/** Simulates a model with and without Quarry. Rejects with the signal's reason if it aborts. */
export async function predict(
  simulate: Simulate,
  { storm, scale }: { readonly storm: Storm; readonly scale: Scale },
  options: SimulationOptions,
): Promise<Prediction> {
  const result = await simulate(storm, options);
  return {
    cloud: summarizeCloud(storm, scale),
    quarry: resultAtRealSize(result, scale),
    stockNova: outcomeAtRealSize(simulateStockNova(storm), scale),
    bound: boundOf(storm),
    scale,
  };
}

function summarizeCloud(model: Storm, scale: Scale): CloudSummary {
  const { about, hosts, faults, origin, hostCosts, images, unshelves } = speedUp(model, 1 / scale.time);
  const deadHosts = faults.filter(({ kind, atMs }) => kind === 'kill' && atMs === 0).length;
  return {
    about,
    hostNames: hosts.map(({ name }) => name),
    deadHosts,
    hasFaults: faults.length > deadHosts,
    hostLink: scale.bytes * hosts.reduce((most, host) => Math.max(most, host.downBytesPerSecond), 0),
    storeLink: scale.bytes * origin.bytesPerSecond,
    storeLimit: scale.bytes * origin.budgetBytesPerSecond,
    novaMs: hostCosts?.novaMs ?? 0,
    cloneDisks: hostCosts?.cloneDisks ?? true,
    baseImages: new Set(unshelves.flatMap(({ image }) => images[image]?.base ?? [])).size,
    onReplicaHost: unshelves.filter(({ host, image }) => images[image]?.replicaHosts?.includes(host)).length,
    imageBytes: unshelves.map(({ image }) => scale.bytes * imageBytesOf(images[image])),
    deltaBytes: scale.bytes * unshelves.reduce((sum, { image }) => sum + deltaBytesOf(model, image), 0),
  };
}
