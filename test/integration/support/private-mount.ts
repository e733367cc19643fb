// File systems that are mounted in one process's private namespace and disappear with that process. In each script, $0
// is the mount point.
import { spawnSync } from 'node:child_process';
import { mkdir, mkdtemp, rm, statfs } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { runToEnd, startProcess } from '@quarry/rig';

export const onLoopDevice = (mkfs: string, size = '320M'): string =>
  `truncate -s ${size} "$0.img" && ${mkfs} -q "$0.img" > /dev/null && mount -o loop "$0.img" "$0"`;
export const XFS = onLoopDevice('mkfs.xfs -m reflink=1');
/** Simulates a power failure: XFS discards everything that it has not yet written to disk. */
export const POWER_FAILURE = 'xfs_io -x -c shutdown "$0"';
export const REMOUNT = 'umount "$0" && mount -o loop "$0.img" "$0"';

/** Creates `directory`, and runs the script `mount` in a new mount namespace. */
export async function mountPrivately(mount: string, directory: string) {
  await mkdir(directory);
  const holder = startProcess('a mount', ['unshare', '-m', 'sh', '-c', `${mount} && echo && exec cat`, directory]);
  await holder.findLine(() => true);
  const path = `/proc/${holder.pid}/root${directory}`;
  const prefix = ['nsenter', '-m', '-t', `${holder.pid}`];
  return {
    /** Path of the mount point for processes outside the namespace. */
    path,
    /** Command prefix for running a command in the namespace. */
    prefix,
    run: async (script: string) => (await runToEnd([...prefix, 'sh', '-c', script, directory])).stdout,
    freeBytes: () => statfs(path).then(({ bfree, bsize }) => bfree * bsize),
    close: () => holder.kill(),
  };
}

export async function canMount(mount: string): Promise<boolean> {
  const parent = await mkdtemp(join(tmpdir(), 'quarry-mount-'));
  await mkdir(join(parent, 'disk'));
  const { status } = spawnSync('unshare', ['-m', 'sh', '-c', mount, join(parent, 'disk')]);
  await rm(parent, { recursive: true });
  return status === 0;
}
