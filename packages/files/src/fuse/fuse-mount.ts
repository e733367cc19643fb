/** Mounts and unmounts FUSE file systems. All of these functions require root. */
import { closeSync, constants, openSync, statfsSync } from 'node:fs';
import { errorCode } from '@quarry/runtime';
import { callLibc } from '@quarry/runtime/linux';

const O_PATH = 0o10000000;
const MS_NOSUID_NODEV_NOEXEC = 2 | 4 | 8;
const MNT_DETACH = 2;
const UMOUNT_NOFOLLOW = 8;
const FUSE_SUPER_MAGIC = 0x65735546;

/**
 * Mounts a file system of type `fuse.SUBTYPE` and returns its /dev/fuse file descriptor. The mount is readable by all
 * users, and reads are limited to 1 MiB. A symbolic link at `path` is not followed.
 */
export function mountFuse(path: string, subtype: string): number {
  const target = openSync(path, O_PATH | constants.O_NOFOLLOW);
  let device: number | undefined;
  try {
    device = openSync('/dev/fuse', constants.O_RDWR);
    callLibc(
      'int mount(str, str, str, unsigned long, str)',
      subtype,
      `/proc/self/fd/${target}`,
      `fuse.${subtype}`,
      MS_NOSUID_NODEV_NOEXEC,
      `fd=${device},rootmode=${constants.S_IFDIR.toString(8)},user_id=0,group_id=0,allow_other,max_read=${2 ** 20}`,
    );
    return device;
  } catch (error) {
    if (device !== undefined) closeSync(device);
    throw error;
  } finally {
    closeSync(target);
  }
}

/** Unmounts any mounts at `path` whose server has exited. Returns whether `path` is in a live FUSE file system. */
export function removeDeadMounts(path: string): boolean {
  for (;;) {
    try {
      // Use `statfs`, which always reaches the server, because the kernel can serve `stat` from its cache.
      return statfsSync(path).type === FUSE_SUPER_MAGIC;
    } catch (error) {
      if (errorCode(error) !== 'ENOTCONN') return false;
      callLibc('int umount2(str, int)', path, UMOUNT_NOFOLLOW | MNT_DETACH);
    }
  }
}
