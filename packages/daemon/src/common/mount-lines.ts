import type { MountSummary } from '@quarry/files/protocol';

/** Names the paths of `quarry mount`, for `status`, `drain` and `dependents`. */
export function mountLines(mounts: readonly MountSummary[]): string[] {
  return mounts.map(({ path, image, isMounted }) =>
    isMounted
      ? `mount ${path}: its "quarry mount" shows ${image}`
      : `mount ${path}: not mounted now. ${image} is kept for it until "quarry free-mount"`,
  );
}
