import type { MountedFile } from '@quarry/files/protocol';
import { work } from '../../control/control-call.ts';

/** Opens the guest view of an image as a lazy file. Releases the file that was opened for `path` before. */
export const openMounted = work<MountedFile, { image: string; path: string; timeoutMs: number }>('/v1/mount', {
  isLocalOnly: true,
});
export const releaseMounted = work<void, { path: string }>('/v1/mount/release', { isLocalOnly: true });
