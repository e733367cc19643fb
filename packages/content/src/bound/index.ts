/**
 * Computes a lower bound on the time that hosts need to download their images over a given network. Load test and
 * simulation results are compared with this bound. Start reading at `bound-of.ts`.
 */
export { awaitedUnshelves, bottleneckNameOf, boundOf } from './bound-of.ts';
export type { Bound, BoundParts } from './bound-of.ts';
export { demandOf } from './demand.ts';
export { addPackRun, bytesOf, commonPackSets, packSetsOf, runsOf } from './pack-sets.ts';
export type { PackSets } from './pack-sets.ts';
export type * from './workload.ts';
