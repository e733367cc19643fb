import { statSync } from 'node:fs';
import { callLibc } from '@quarry/runtime/linux';

/**
 * Runs synchronous `work` as the owner of the directory, if this process has kept that user id. A server reads files
 * as the user of the daemon, whose rights no `chown` changes. Only the owner can change names and times.
 */
export function asOwnerOf(directory: string, work: () => void): void {
  // Unlike seteuid, this changes only the calling thread.
  const setFileUser = (uid: number): number => callLibc('unsigned int setfsuid(unsigned int)', uid);
  const { uid } = statSync(directory);
  // The daemon could replace its directory by a link to one of root.
  if (uid === 0) return work();
  const ownUid = setFileUser(uid);
  try {
    work();
  } finally {
    setFileUser(ownUid);
  }
}
