/** The `quarry` program. This entry point exports only what a client of a running daemon needs. See ../README.md. */
export { createTerminal } from './cli/terminal.ts';
export type { Terminal } from './cli/terminal.ts';
export * from './control/control-api.ts';
export { createControlClient } from './control/control-client.ts';
export type { ControlClient } from './control/control-client.ts';
export { connectToStandby, standbyPaths } from './common/standby-connection.ts';
export { listHosts } from './features/hosts/api.ts';
export { listNow } from './features/watch/api.ts';
export { explainFetch, listFetches } from './features/explain/index.ts';
export { showPins } from './features/pins/api.ts';
export { removePrefetch, startPrefetch } from './features/prefetch/api.ts';
export { showShelved } from './features/shelved/api.ts';
export type * as Embedded from './program/embedded.ts';
export type { DaemonStatus } from './common/call-types.ts';
