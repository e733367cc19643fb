import type { MountedFile } from '@quarry/files/protocol';
import { work } from '../../control/control-call.ts';

export interface MountRequest {
  readonly image: string;
  readonly path: string;
  readonly timeoutMs: number;
  /** The lazy file that the path has shown last, if the command knows it. */
  readonly lastName?: string | undefined;
}

/** Opens the disk of an image as a lazy file. If `path` has had this image before, it gets the same version. */
export const openMounted = work<MountedFile, MountRequest>('/v1/mount', { isLocalOnly: true });
export const freeMounted = work<{ wasKept: boolean }, { path: string }>('/v1/mount/free', { isLocalOnly: true });
