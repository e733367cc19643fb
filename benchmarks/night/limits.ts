// Measures how fast this machine can read, hash and copy a disk's data, which no verified unshelve can beat.
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { findCommand, runToEnd } from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import { dataOf, type Disk } from './disks.ts';

export interface Limits {
  readonly directReadSeconds: number;
  /** `cp` and `sync`, from the device. On XFS, this is a clone. */
  readonly copySeconds: number;
  /** `b3sum` on all cores, from the page cache. Undefined if it is not installed. */
  readonly hashSeconds: number | undefined;
}

export async function measureLimits(directory: string, disk: Disk, options: Abortable): Promise<Limits> {
  const path = join(directory, 'limits');
  const time = async (...command: string[]): Promise<number> => {
    const beganMs = performance.now();
    await runToEnd(command, options);
    return (performance.now() - beganMs) / 1000;
  };
  await writeFile(path, dataOf(disk), { flush: true });
  const hashSeconds = findCommand('b3sum') ? await time('b3sum', path) : undefined;
  const directReadSeconds = await time('dd', `if=${path}`, 'of=/dev/null', 'bs=8M', 'iflag=direct');
  await runToEnd(['dd', `if=${path}`, 'iflag=nocache', 'count=0'], options);
  const copySeconds = await time('sh', '-c', 'cp "$0" "$0.copy" && sync "$0.copy"', path);
  await Promise.all([rm(path), rm(`${path}.copy`)]);
  return { directReadSeconds, copySeconds, hashSeconds };
}

export function describeLimits({ directReadSeconds, copySeconds, hashSeconds }: Limits): string {
  const hash = hashSeconds === undefined ? 'b3sum is not installed' : `b3sum takes ${hashSeconds.toFixed(2)} s`;
  const copy = `cp and sync take ${copySeconds.toFixed(2)} s`;
  return `For the same data in one file, a direct read takes ${directReadSeconds.toFixed(2)} s, ${copy}, and ${hash}.`;
}
