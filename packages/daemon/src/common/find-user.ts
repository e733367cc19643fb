import { execFileSync } from 'node:child_process';

/** Returns a user's UID and primary GID. Throws the error from id(1) if the user does not exist. */
export function findUser(name: string): { readonly uid: number; readonly gid: number } {
  const find = (flag: string): number => Number(execFileSync('id', [flag, '--', name], { stdio: 'pipe' }).toString());
  return { uid: find('-u'), gid: find('-g') };
}
