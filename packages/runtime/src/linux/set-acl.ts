/** POSIX access control lists, in the format of linux/posix_acl_xattr.h. See acl(5). */
import { errorCode } from '../coded-error.ts';
import { callLibc } from './libc.ts';

const VERSION = 2;
const HEADER_BYTES = 4;
const ENTRY_BYTES = 8;
const NO_ID = 0xffff_ffff;
const tags = { owner: 0x01, user: 0x02, group: 0x04, mask: 0x10, others: 0x20 } as const;

/** The permissions of a file mode, plus an entry for one additional user. */
interface Acl {
  readonly mode: number;
  readonly uid: number;
  /** The additional user's permissions, as one octal digit of a mode. */
  readonly permissions: number;
}

/**
 * Replaces an open file's ACL. New files inherit their directory's `default` ACL. `chown` preserves both kinds.
 * @throws Error with the system error `code`: ENOTSUP if the file system does not support ACLs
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

/** Returns whether the path's file system supports POSIX ACLs. Returns true if this cannot be determined. */
export function supportsAcls(path: string): boolean {
  try {
    callLibc('long getxattr(str, str, void *, size_t)', path, 'system.posix_acl_access', null, 0);
    return true;
  } catch (error) {
    return errorCode(error) !== 'ENOTSUP';
  }
}
