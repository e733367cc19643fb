import { execFileSync } from 'node:child_process';

/** The ids of a user and of its first group. Throws the error of id(1) if the user does not exist. */
export function findUser(name: string): { readonly uid: number; readonly gid: number } {
  const find = (flag: string): number => Number(execFileSync('id', [flag, '--', name], { stdio: 'pipe' }).toString());
  return { uid: find('-u'), gid: find('-g') };
}
