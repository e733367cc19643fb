/** Checks that the `quarry fuse` mount is visible to Nova and QEMU, even if they run in containers. */
import { realpath } from 'node:fs/promises';
import { join } from 'node:path';
import { lazyMountPath } from '@quarry/files/protocol';
import { readMounts, type Mount } from '@quarry/runtime/linux';
import { ownDirectoryIn } from './instance-files.ts';
import type { HostProblem } from './disk-writer.ts';
import type { RunningNova } from './running-nova.ts';

const PROPAGATE = 'Mount the instances directory into the container with "rslave" or "rshared" propagation.';

/**
 * Finds the `quarry fuse` mount in this process's mount table. Accessing the mount point itself could block
 * indefinitely.
 */
export async function findLazyMount(baseDirectory: string, root = '/'): Promise<Mount | undefined> {
  const own = ownDirectoryIn(baseDirectory);
  const wanted = lazyMountPath(await realpath(own).catch(() => own)); // the directory may not exist yet
  const mounts = await readMounts(join(root, 'proc/self'));
  return mounts.findLast(({ path, type }) => path === wanted && type.startsWith('fuse'));
}

/**
 * Returns the reasons why Nova or QEMU could not follow a symlink into this mount, either now or after the host
 * reboots.
 */
export async function findReaderProblems(running: RunningNova, mount: Mount): Promise<readonly HostProblem[]> {
  const { process } = running.config();
  // Nothing to check yet. The disk writer repeats this check with the nova-compute process that is waiting for a
  // download.
  if (!process) return [];
  if (!(await isReached(process.directory, mount)))
    return [{ message: `the mount ${mount.path} does not propagate to nova-compute`, advice: PROPAGATE }];
  const libvirt = await running.findLibvirt();
  if (libvirt === undefined) {
    const advice = "Start libvirt. If the disk writer runs in a container, it needs the host's PID namespace.";
    return [
      { message: 'the disk writer cannot find libvirt, so it cannot check that QEMU can open lazy files', advice },
    ];
  }
  if (await isReached(libvirt, mount)) return [];
  return [{ message: `the mount ${mount.path} does not propagate to libvirt`, advice: PROPAGATE }];
}

/**
 * Whether the process shares this mount or receives it through propagation. A container that started after the mount
 * may have only a private copy, which does not count because it can be missing after a reboot.
 */
async function isReached(directory: string, mount: Mount): Promise<boolean> {
  const end = `/${lazyMountPath(ownDirectoryIn('.'))}`;
  return (await readMounts(directory)).some(
    ({ id, device, path, isPropagated }) =>
      device === mount.device && path.endsWith(end) && (isPropagated || id === mount.id),
  );
}
