/**
 * files: images that guests read before they are complete. This entry is the part that runs in the daemon.
 *   lazy/       fills each file, and answers reads of missing blocks. Start at `open-lazy-files.ts`
 *   protocol/   the directory and the socket between the daemon and the server
 *   mount/      the server `quarry fuse`. It has its own entry, and loads nothing of `lazy/`
 *   fuse/       a FUSE server that survives being killed
 *
 *   QEMU ──▶ _base/HASH (a link) ──▶ quarry fuse (FUSE) ──▶ node ◀══ peers, seeder
 *
 * 1. Nova requests an image. The writer puts a link to the lazy file in place of the download, and the guest boots.
 * 2. `quarry fuse` requests each block from the socket of the node. If either process restarts, the reads wait:
 *    systemd keeps /dev/fuse open meanwhile.
 * 3. The node reads the block urgently (`lazy/lazy-file.ts`), and fills the rest in the background. Until then a seeder
 *    pins what the host lacks (`lazy/seeder-pins.ts`), even if Glance deletes the image.
 * 4. The complete file replaces the link.
 *
 * All state of a lazy file lies beside it, and so does the list of its readers (`protocol/lazy-protocol.ts`).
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
