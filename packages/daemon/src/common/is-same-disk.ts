import { stat } from 'node:fs/promises';

/** Whether both paths exist and are on the same file system. */
export async function isSameDisk(path: string, other: string): Promise<boolean> {
  // Errors are ignored here, because `quarry doctor` reports unusable directories.
  const [first, second] = await Promise.all([path, other].map((each) => stat(each).catch(() => undefined)));
  return first !== undefined && first.dev === second?.dev;
}
