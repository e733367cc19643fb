/** Scenario files for the simulator and the load test. See ../README.md. */
export type * from './storm.ts';
export { awaitedUnshelves, bottleneckNameOf, boundOf } from '@quarry/content/bound';
export type { Bound, BoundParts } from '@quarry/content/bound';
export { deltaBytesOf, estimateBusyMs, fileBytesOf, imageBytesOf, unreadImagesOf } from './bound/busy-time.ts';
export { describeShelved, shelvedBytesOf } from './bound/shelved-bytes.ts';
export type { ShelvedBytes } from './bound/shelved-bytes.ts';
export * from './command-line.ts';
export { commands } from './commands.ts';
export { requestCountOf } from './expand/expand-events.ts';
export { expandScenario } from './expand/expand-scenario.ts';
export type { ExpandOptions } from './expand/expand-scenario.ts';
export { loadScenario, scenarioFrom, scenarioNames } from './format/load-scenario.ts';
export type { Scenario } from './format/scenario.ts';
export { ScenarioError } from './format/scenario.ts';
export type { ScenarioErrorCode } from './format/scenario.ts';
export { visibilities } from './visibilities.ts';
