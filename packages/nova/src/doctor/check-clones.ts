import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { unlessAborted, type AbortOptions, type FileNames } from '@quarry/runtime';
import { createRangeCopier, openNamelessFile } from '@quarry/runtime/linux';
import type { Finding } from './finding.ts';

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
  fileNames: Pick<FileNames, 'create' | 'remove'>,
  directories: Directories,
  options: AbortOptions,
): Promise<readonly Finding[]> {
  // Ignore errors, because other checks report a broken cache or disk writer.
  const isCloned = await unlessAborted(tryClone(fileNames, directories), options).catch(() => undefined);
  options.signal?.throwIfAborted();
  if (isCloned === undefined) return [];
  const finding = { check: 'clones', level: 'ok' } as const;
  if (isCloned) return [{ ...finding, message: 'an unshelve clones its changes', advice: '' }];
  const advice = `To have them cloned, put ${directories.cacheDirectory} and the instances on one XFS with reflink=1. That needs Linux 5.18.`;
  return [{ ...finding, message: 'an unshelve copies its changes, so its time grows with them', advice }];
}

async function tryClone(
  fileNames: Pick<FileNames, 'create' | 'remove'>,
  { cacheDirectory, novaDirectory }: Directories,
): Promise<boolean> {
  const path = join(novaDirectory, 'doctor.clone');
  await using source = await openNamelessFile(cacheDirectory);
  await source.writeFile(new Uint8Array(CLUSTER_BYTES).fill(1));
  await fileNames.remove(path); // an interrupted check may have left the file
  await fileNames.create(path);
  try {
    await using target = await open(path, 'r+');
    return await createRangeCopier().copy(target.fd, [{ fd: source.fd, position: 0, length: CLUSTER_BYTES, to: 0 }]);
  } finally {
    await fileNames.remove(path);
  }
}
