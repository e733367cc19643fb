/** Nova and QEMU must find the mount of `quarry fuse`, also in their containers. */
import { realpath } from 'node:fs/promises';
import { join } from 'node:path';
import { lazyMountPath } from '@quarry/files/protocol';
import { readMounts, type Mount } from '@quarry/runtime/linux';
import { ownDirectoryIn } from './instance-files.ts';
import type { HostProblem } from './disk-writer.ts';
import type { RunningNova } from './running-nova.ts';

const PROPAGATE = 'Mount the directory of instances into its container with the propagation "rslave" or "rshared".';

/** The mount of `quarry fuse` in this process. A look at the directory could wait for ever. */
export async function findLazyMount(baseDirectory: string, root = '/'): Promise<Mount | undefined> {
  const own = ownDirectoryIn(baseDirectory);
  const wanted = lazyMountPath(await realpath(own).catch(() => own)); // the directory may not exist yet
  const mounts = await readMounts(join(root, 'proc/self'));
  return mounts.findLast(({ path, type }) => path === wanted && type.startsWith('fuse'));
}

/** Why Nova or QEMU could not follow a link into this mount, now or after the next boot of the host. */
export async function findReaderProblems(running: RunningNova, mount: Mount): Promise<readonly HostProblem[]> {
  const { process } = running.config();
  // The writer asks again with the process that waits for a download.
  if (!process) return [];
  if (!(await isReached(process.directory, mount)))
    return [{ message: `the mount ${mount.path} does not reach nova-compute`, advice: PROPAGATE }];
  const libvirt = await running.findLibvirt();
  if (libvirt === undefined) {
    const advice = 'Start libvirt. A writer in a container needs the process ids of the host.';
    return [{ message: 'the writer finds no libvirt, so it cannot check that QEMU can open lazy files', advice }];
  }
  if (await isReached(libvirt, mount)) return [];
  return [{ message: `the mount ${mount.path} does not reach libvirt`, advice: PROPAGATE }];
}

/** A container that has started after the mount may have a private copy of it. It can lack that after a reboot. */
async function isReached(directory: string, mount: Mount): Promise<boolean> {
  const end = `/${lazyMountPath(ownDirectoryIn('.'))}`;
  return (await readMounts(directory)).some(
    ({ id, device, path, isPropagated }) =>
      device === mount.device && path.endsWith(end) && (isPropagated || id === mount.id),
  );
}
