// Runs the decisions of the tracker and of downloads in virtual time, with simulated links, disks and an origin.
export type * from './simulation.ts';
export type { TraceFacts, TraceKind, TracePlaces, TraceSink } from './trace.ts';
export { expectedToFinish } from './expected-to-finish.ts';
export { simulate } from './world/simulate.ts';
