import { mkdir, rm, rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import { runToEnd } from '@quarry/rig';
import type { Abortable, Lifecycle } from '@quarry/runtime';

export interface VolumeOptions extends Abortable {
  readonly directory: string;
  readonly fileSystem: keyof typeof MKFS;
  /** An empty block device for the file system. Default: a loop device on a file in `directory`. */
  readonly device?: string | undefined;
  /** Closing it deletes the volume. */
  readonly lifecycle: Lifecycle;
}

const MKFS = {
  xfs: ['mkfs.xfs', '-q', '-K', '-l', 'size=64m'],
  ext4: ['mkfs.ext4', '-q', '-T', 'largefile4', '-J', 'size=64', '-E', 'nodiscard,lazy_journal_init=1'],
} as const;

/** Creates and mounts the file system, with discard enabled so that freed blocks are released. */
export async function mountVolume({
  directory,
  fileSystem,
  device,
  lifecycle,
  signal,
}: VolumeOptions): Promise<string> {
  const [root, volume] = [join(directory, fileSystem), device ?? join(directory, 'volume')];
  await mkdir(root, { recursive: true });
  if (!device) await runToEnd(['truncate', '--size=500G', volume], { signal });
  await runToEnd([...MKFS[fileSystem], volume], { signal });
  await runToEnd(['mount', '-o', device ? 'discard' : 'loop,discard', volume, root]);
  lifecycle.onClose('the volume', async () => {
    await runToEnd(['umount', '--lazy', root]);
    // This also detaches the copies of the mount in other mount namespaces, which would keep the device busy.
    await rmdir(root);
  });
  if (device) return root;
  const { stdout: loop } = await runToEnd(['findmnt', '-no', 'SOURCE', root]);
  await runToEnd(['losetup', '--direct-io=on', loop.trim()]).catch(() => {}); // data is just cached twice
  await rm(volume);
  return root;
}
