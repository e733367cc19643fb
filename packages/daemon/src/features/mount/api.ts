import { work } from '../../control/control-call.ts';

/** A lazy file that the daemon keeps for a mount. See `lazy-protocol.ts`. */
export interface MountedFile {
  readonly image: string;
  readonly name: string;
  readonly directory: string;
  readonly socket: string;
  readonly bytes: number;
  /** Whether the file can become complete even if its image is deleted. */
  readonly isKept: boolean;
}

/** Opens the guest view of an image as a lazy file. Releases the file that was opened for `path` before. */
export const openMounted = work<MountedFile, { image: string; path: string; timeoutMs: number }>('/v1/mount', {
  isLocalOnly: true,
});
export const releaseMounted = work<void, { path: string }>('/v1/mount/release', { isLocalOnly: true });
