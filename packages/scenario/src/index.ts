/**
 * Storms as declarative files. `loadScenario` reads a file (format/). `expandScenario` creates a `Storm` for the
 * programs that run it (expand/). `boundOf` computes the minimum time. docs/load-harness.md describes
 * the files.
 */
export type * from './storm.ts';
export { awaitedUnshelves, bindingPart, boundOf } from '@quarry/content/bound';
export type { Bound, BoundParts } from '@quarry/content/bound';
export { describeShelved, shelvedBytesOf } from './bound/shelved-bytes.ts';
export type { ShelvedBytes } from './bound/shelved-bytes.ts';
export * from './command-line.ts';
export { expandScenario } from './expand/expand-scenario.ts';
export type { ExpandOptions } from './expand/expand-scenario.ts';
export { loadScenario, scenarioFrom, scenarioNames } from './format/load-scenario.ts';
export type { Scenario } from './format/scenario.ts';
export { ScenarioError } from './format/scenario.ts';
export type { ScenarioErrorCode } from './format/scenario.ts';
