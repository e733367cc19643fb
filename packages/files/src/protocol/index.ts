/** The directory and the socket that the daemon, the writer and the server of lazy files share. */
export { createBaseDirectory, isProvided } from './create-base-directory.ts';
export * from './lazy-protocol.ts';
export { findLazyReaders, type LazyReaders } from './reader-report.ts';
