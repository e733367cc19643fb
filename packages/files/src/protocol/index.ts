/** The directory and the socket that the daemon, the placer and the servers of lazy files share. Loads no library. */
export { createBaseDirectory } from './create-base-directory.ts';
export * from './lazy-protocol.ts';
