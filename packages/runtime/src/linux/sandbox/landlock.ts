/** See landlock(7). */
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
/** Moving a file to another directory. Version 1 always denies that, and version 2 (Linux 5.19) has this right. */
export const REFER = 0x2000n;

/** Grants rights on a file, or on all that is below a directory. Throws the system's error. */
type Grant = (path: string, rights: bigint) => void;

/**
 * Denies the `handled` rights to this thread and to the programs that it runs, except where `addRules` grants them.
 * Landlock also denies them the memory and the descriptors of other processes. Sets `no_new_privs`.
 * @throws Error with the `code` of the system: ENOSYS or ENOTSUP without Landlock, EINVAL if it lacks a right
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
    // struct landlock_path_beneath_attr. The descriptor has 32 bits, and both architectures are little-endian.
    const rule = BigUint64Array.of(rights, BigInt(fd));
    callLibc('long syscall(long, long, long, void *, long)', ADD_RULE, ruleset, RULE_PATH_BENEATH, rule, 0);
  } finally {
    closeSync(fd);
  }
}
