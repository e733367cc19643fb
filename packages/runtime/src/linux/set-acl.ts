/** POSIX access control lists, in the format of linux/posix_acl_xattr.h. See acl(5). */
import { errorCode } from '../coded-error.ts';
import { callLibc } from './libc.ts';

const VERSION = 2;
const HEADER_BYTES = 4;
const ENTRY_BYTES = 8;
const NO_ID = 0xffff_ffff;
const tags = { owner: 0x01, user: 0x02, group: 0x04, mask: 0x10, others: 0x20 } as const;

/** The permissions of a mode, and those of one more user. */
interface Acl {
  readonly mode: number;
  readonly uid: number;
  /** One octal digit, as in a mode. */
  readonly permissions: number;
}

/**
 * Replaces the list of an open file. New files inherit the `default` list of their directory. `chown` keeps both.
 * @throws Error with the `code` of the system: ENOTSUP if the file system has no such lists
 */
export function setAcl(fd: number, kind: 'access' | 'default', { mode, uid, permissions }: Acl): void {
  const ofGroup = (mode >> 3) & 7;
  const entries = [
    [tags.owner, (mode >> 6) & 7, NO_ID],
    [tags.user, permissions, uid],
    [tags.group, ofGroup, NO_ID],
    [tags.mask, ofGroup | permissions, NO_ID],
    [tags.others, mode & 7, NO_ID],
  ] as const;
  const value = Buffer.alloc(HEADER_BYTES + entries.length * ENTRY_BYTES);
  let at = value.writeUInt32LE(VERSION);
  for (const [tag, allowed, id] of entries) {
    at = value.writeUInt16LE(tag, at);
    at = value.writeUInt16LE(allowed, at);
    at = value.writeUInt32LE(id, at);
  }
  callLibc('int fsetxattr(int, str, const void *, size_t, int)', fd, `system.posix_acl_${kind}`, value, at, 0);
}

/** Whether the file system of this path has POSIX ACLs. True if that cannot be found out. */
export function supportsAcls(path: string): boolean {
  try {
    callLibc('long getxattr(str, str, void *, size_t)', path, 'system.posix_acl_access', null, 0);
    return true;
  } catch (error) {
    return errorCode(error) !== 'ENOTSUP';
  }
}
