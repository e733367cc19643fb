/**
 * The minimum time in which hosts can get their images over given links. Storms and simulations are compared with it.
 * Start at `bound-of.ts`.
 */
export { awaitedUnshelves, bindingPart, boundOf } from './bound-of.ts';
export type { Bound, BoundParts } from './bound-of.ts';
export { demandOf } from './demand.ts';
export { addPackRun, bytesOf, commonPackSets, packSetsOf, runsOf } from './pack-sets.ts';
export type { PackSets } from './pack-sets.ts';
export type * from './workload.ts';
