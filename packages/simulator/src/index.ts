// Discrete-event simulator for Quarry's tracker and download logic. See ../README.md.
export type * from './simulation.ts';
export type { TraceFacts, TraceKind, TracePlaces, TraceSink } from './trace.ts';
export { expectedToFinish } from './expected-to-finish.ts';
export { simulate } from './world/simulate.ts';
