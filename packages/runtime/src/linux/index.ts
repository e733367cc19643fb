/** linux: interfaces of Linux that Node lacks. They load their native part with the first call. */
export { createFuseJournal, openFuseJournal } from './fuse-journal.ts';
export type { FuseJournal } from './fuse-journal.ts';
export { createPlaceholder, mountFuse, removeDeadMounts, unmount } from './fuse-mount.ts';
export { notifySystemd } from './notify-systemd.ts';
export { punchHole } from './punch-hole.ts';
export { serveFuse } from './serve-fuse.ts';
export type { FuseFiles, FuseRead } from './serve-fuse.ts';
export { shareBlocks } from './share-blocks.ts';
