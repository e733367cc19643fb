/** The tracker's decisions without I/O, for the simulator. */
export type * from './segments/scheduler-port.ts';
export * from './segments/segment-messages.ts';
export { createScheduler } from './scheduler/scheduler.ts';
