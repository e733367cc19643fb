/** The directory layout and socket protocol shared by the daemon, the disk writer and the FUSE server. */
export { createBaseDirectory, isBaseDirectoryReady } from './create-base-directory.ts';
export * from './lazy-protocol.ts';
export { findLazyReaders, type LazyReaders } from './reader-report.ts';
