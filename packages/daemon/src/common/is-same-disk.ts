import { stat } from 'node:fs/promises';

/** Whether both paths exist, and lie on one file system. */
export async function isSameDisk(path: string, other: string): Promise<boolean> {
  // The doctor reports a directory that cannot be used.
  const [first, second] = await Promise.all([path, other].map((each) => stat(each).catch(() => undefined)));
  return first !== undefined && first.dev === second?.dev;
}
