/** Linux system calls that Node.js does not expose. The native module is loaded on first use. */
export type { TypeObject } from 'koffi';
export { advisePages } from './advise-pages.ts';
export { openNamelessFile } from './open-nameless-file.ts';
export { areInRegularFiles, createRangeCopier, type RangeCopier, type RangeCopy } from './copy-ranges.ts';
export { duplicateSocket } from './duplicate-socket.ts';
export { findHoles } from './find-holes.ts';
export { isOpenForWriting } from './is-open-for-writing.ts';
export { callLibc, native } from './libc.ts';
export { listExtents, listSelfSharedRanges, type DiskExtent } from './list-extents.ts';
export { notifySystemd } from './notify-systemd.ts';
export { detachSocket, receiveDescriptor, sendMessage } from './pass-descriptors.ts';
export { readMounts, type Mount } from './read-mounts.ts';
export { denyReading } from './sandbox/deny-reading.ts';
export { NO_SANDBOX_EXIT_CODE, sandboxCommand } from './sandbox/sandbox-command.ts';
export { setAcl, supportsAcls } from './set-acl.ts';
export { setExtentSizeHint } from './set-extent-size-hint.ts';
export { hasReflinks, shareBlocks } from './share-blocks.ts';
export { tryLock } from './try-lock.ts';
