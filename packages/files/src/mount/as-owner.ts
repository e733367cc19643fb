import { statSync } from 'node:fs';
import { callLibc } from '@quarry/runtime/linux';

/**
 * Runs synchronous `work` as the directory's owner, provided that this process has retained that user ID. The FUSE
 * server normally reads files as the daemon's user, whose permissions are unaffected by `chown`, but only the owner can
 * change names and timestamps.
 */
export function asOwnerOf(directory: string, work: () => void): void {
  // Unlike seteuid, setfsuid affects only the calling thread.
  const setFileUser = (uid: number): number => callLibc('unsigned int setfsuid(unsigned int)', uid);
  const { uid } = statSync(directory);
  // Never switch to root, because the daemon could replace its directory with a link to a root-owned one.
  if (uid === 0) return work();
  const ownUid = setFileUser(uid);
  try {
    work();
  } finally {
    setFileUser(ownUid);
  }
}
