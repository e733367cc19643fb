/** Lazy files: images that guests can read before they are fully downloaded. See ../README.md. */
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
