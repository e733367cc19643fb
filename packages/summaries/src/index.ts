/** The reports that a daemon provides to the CLI and the web console. See ../README.md. */
export { readyText, unreadyText, type ReadinessCounts } from './readiness-text.ts';
export * from './audit-text.ts';
export type * from './audit.ts';
export * from './downloads.ts';
export type * from './health.ts';
export type * from './hosts.ts';
export type * from './images.ts';
export type * from './overview.ts';
export * from './paths.ts';
export * from './savings.ts';
export type * from './session.ts';
export type * from './shelved.ts';
