/** Bindings for Landlock. See landlock(7). */
import { closeSync, openSync } from 'node:fs';
import { callLibc } from '../libc.ts';

// Landlock's system calls have the same numbers on all architectures.
const CREATE_RULESET = 444;
const ADD_RULE = 445;
const RESTRICT_SELF = 446;
const RULE_PATH_BENEATH = 1;
const O_PATH = 0o1000_0000;
const PR_SET_NO_NEW_PRIVS = 38;

export const EXECUTE = 1n;
export const WRITE_FILE = 2n;
export const READ_FILE = 4n;
/**
 * The right to move a file to another directory. It was added in Landlock version 2 (Linux 5.19), and version 1 always
 * denies such moves.
 */
export const REFER = 0x2000n;

/** Grants access rights to a file, or to everything below a directory. Throws the system error on failure. */
type Grant = (path: string, rights: bigint) => void;

/**
 * Denies the `handled` access rights to this thread and the programs it runs, except where `addRules` grants them.
 * Landlock also blocks their access to other processes' memory and descriptors. Sets `no_new_privs`.
 * @throws Error with the system error `code`: ENOSYS or ENOTSUP without Landlock, EINVAL if a right is unsupported
 */
export function restrictThread(handled: bigint, addRules: (grant: Grant) => void): void {
  const wanted = BigUint64Array.of(handled);
  const ruleset = callLibc('long syscall(long, void *, size_t, long)', CREATE_RULESET, wanted, wanted.byteLength, 0);
  try {
    addRules((path, rights) => addRule(ruleset, path, rights));
    callLibc('int prctl(int, long, long, long, long)', PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    callLibc('long syscall(long, long, long)', RESTRICT_SELF, ruleset, 0);
  } finally {
    closeSync(ruleset);
  }
}

function addRule(ruleset: number, path: string, rights: bigint): void {
  const fd = openSync(path, O_PATH);
  try {
    // struct landlock_path_beneath_attr. Its 32-bit descriptor can be written as 64 bits, because both supported
    // architectures are little-endian.
    const rule = BigUint64Array.of(rights, BigInt(fd));
    callLibc('long syscall(long, long, long, void *, long)', ADD_RULE, ruleset, RULE_PATH_BENEATH, rule, 0);
  } finally {
    closeSync(fd);
  }
}
