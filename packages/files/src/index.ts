/**
 * files: images that guests read before they are complete. This entry is the part that runs in the daemon.
 *   lazy/       fills each file, and answers reads of missing blocks. Start at `open-lazy-files.ts`
 *   protocol/   the directory and the socket between the daemon and the server
 *   mount/      the server `quarry files`. It has its own entry, and loads nothing of `lazy/`
 *   fuse/       a FUSE server that survives being killed
 */
export type { LazyFilesHost, LazyImages, LazyObserver } from './lazy/lazy-deps.ts';
export type {
  AbandonedLink,
  BaseImage,
  IdleOptions,
  LazyFiles,
  LazyFileSummary,
  LinkService,
  LinkState,
} from './lazy/lazy-port.ts';
export { openLazyFiles, type OpenLazyFiles } from './lazy/open-lazy-files.ts';
export { readLazyOwners } from './lazy/lazy-state.ts';
