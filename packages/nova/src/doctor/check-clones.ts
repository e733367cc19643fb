import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { unlessAborted, type AbortOptions, type DirectoryOperations } from '@quarry/runtime';
import { createRangeCopier, openNamelessFile } from '@quarry/runtime/linux';
import type { DiskWriter } from '../writer/disk-writer.ts';
import type { Finding } from './finding.ts';

interface CloneCheckDeps {
  readonly directoryOperations: Pick<DirectoryOperations, 'create' | 'remove'>;
  readonly writer: Pick<DiskWriter, 'status'>;
}

interface Directories {
  readonly cacheDirectory: string;
  /** `_base/quarry`, in which only the disk writer can create files. */
  readonly novaDirectory: string;
}

/**
 * Checks for `quarry doctor` whether data can be cloned (reflinked) from the cache into Nova's directory. A host that
 * cannot clone is still reported as healthy.
 */
export async function checkClones(
  { directoryOperations, writer }: CloneCheckDeps,
  directories: Directories,
  options: AbortOptions,
): Promise<readonly Finding[]> {
  const finding = { check: 'clones', level: 'ok' } as const;
  // Ignore errors, because another check reports a broken disk writer.
  if ((await writer.status(options).catch(() => undefined))?.preallocates)
    return [
      {
        ...finding,
        message: 'unshelves copy the changed blocks, because Nova has preallocate_images = space',
        advice: '',
      },
    ];
  // Ignore errors, because other checks report a broken cache or disk writer.
  const isCloned = await unlessAborted(tryClone(directoryOperations, directories), options).catch(() => undefined);
  options.signal?.throwIfAborted();
  if (isCloned === undefined) return [];
  if (isCloned)
    return [{ ...finding, message: 'unshelves clone the changed blocks instead of copying them', advice: '' }];
  const advice = `To enable cloning, put ${directories.cacheDirectory} and the instances on the same XFS file system with reflink=1. This requires Linux 5.18.`;
  return [{ ...finding, message: 'unshelves copy the changed blocks, so more changes take longer', advice }];
}

async function tryClone(
  directoryOperations: Pick<DirectoryOperations, 'create' | 'remove'>,
  { cacheDirectory, novaDirectory }: Directories,
): Promise<boolean> {
  const path = join(novaDirectory, 'doctor.clone');
  await using source = await openNamelessFile(cacheDirectory);
  await source.writeFile(new Uint8Array(CLUSTER_BYTES).fill(1));
  await directoryOperations.remove(path); // an interrupted check may have left the file
  await directoryOperations.create(path);
  try {
    await using target = await open(path, 'r+');
    return await createRangeCopier().copy(target.fd, [{ fd: source.fd, position: 0, length: CLUSTER_BYTES, to: 0 }]);
  } finally {
    await directoryOperations.remove(path);
  }
}
