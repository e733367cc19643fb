/** The system call allowlist for sandboxed programs. The numbers come from asm/unistd_64.h and asm-generic/unistd.h. */
import { constants } from 'node:fs';
import { F_SETLEASE, F_SETSIG } from '../is-open-for-writing.ts';
import { FS_IOC_FIEMAP } from '../list-extents.ts';
import { FIDEDUPERANGE } from '../share-blocks.ts';
import type { Sandbox } from './sandbox-command.ts';

export interface AllowedCall {
  readonly x64: number;
  /** Undefined if arm64 only provides a newer variant of the call. */
  readonly arm64?: number;
  /**
   * Allows the call only if the low 32 bits of the given argument, after applying the mask, equal one of these values.
   */
  readonly only?: { readonly argument: number; readonly mask?: number; readonly values: readonly number[] };
}

const BASE_CALLS: Readonly<Record<string, AllowedCall>> = {
  // I/O on descriptors that are already open
  read: { x64: 0, arm64: 63 },
  write: { x64: 1, arm64: 64 },
  readv: { x64: 19, arm64: 65 },
  writev: { x64: 20, arm64: 66 },
  pread64: { x64: 17, arm64: 67 },
  pwrite64: { x64: 18, arm64: 68 },
  preadv: { x64: 295, arm64: 69 },
  pwritev: { x64: 296, arm64: 70 },
  preadv2: { x64: 327, arm64: 286 },
  pwritev2: { x64: 328, arm64: 287 },
  lseek: { x64: 8, arm64: 62 },
  close: { x64: 3, arm64: 57 },
  dup: { x64: 32, arm64: 23 },
  dup2: { x64: 33 },
  dup3: { x64: 292, arm64: 24 },
  fstat: { x64: 5, arm64: 80 },
  fstatfs: { x64: 138, arm64: 44 },
  ftruncate: { x64: 77, arm64: 46 },
  fsync: { x64: 74, arm64: 82 },
  fdatasync: { x64: 75, arm64: 83 },
  fadvise64: { x64: 221, arm64: 223 },
  // File metadata, which the dynamic linker needs
  stat: { x64: 4 },
  lstat: { x64: 6 },
  newfstatat: { x64: 262, arm64: 79 },
  statx: { x64: 332, arm64: 291 },
  access: { x64: 21 },
  faccessat: { x64: 269, arm64: 48 },
  faccessat2: { x64: 439, arm64: 439 },
  readlink: { x64: 89 },
  readlinkat: { x64: 267, arm64: 78 },
  getcwd: { x64: 79, arm64: 17 },
  // Memory and threads
  brk: { x64: 12, arm64: 214 },
  mmap: { x64: 9, arm64: 222 },
  mprotect: { x64: 10, arm64: 226 },
  mremap: { x64: 25, arm64: 216 },
  munmap: { x64: 11, arm64: 215 },
  madvise: { x64: 28, arm64: 233 },
  membarrier: { x64: 324, arm64: 283 },
  futex: { x64: 202, arm64: 98 },
  set_robust_list: { x64: 273, arm64: 99 },
  set_tid_address: { x64: 218, arm64: 96 },
  rseq: { x64: 334, arm64: 293 },
  arch_prctl: { x64: 158 },
  sched_yield: { x64: 24, arm64: 124 },
  sched_getaffinity: { x64: 204, arm64: 123 },
  // Exec and exit. An executed program inherits the sandbox.
  execve: { x64: 59, arm64: 221 },
  exit: { x64: 60, arm64: 93 },
  exit_group: { x64: 231, arm64: 94 },
  // Receiving signals, and waiting
  rt_sigaction: { x64: 13, arm64: 134 },
  rt_sigprocmask: { x64: 14, arm64: 135 },
  rt_sigreturn: { x64: 15, arm64: 139 },
  rt_sigtimedwait: { x64: 128, arm64: 137 },
  sigaltstack: { x64: 131, arm64: 132 },
  restart_syscall: { x64: 219, arm64: 128 },
  signalfd4: { x64: 289, arm64: 74 },
  eventfd2: { x64: 290, arm64: 19 },
  poll: { x64: 7 },
  ppoll: { x64: 271, arm64: 73 },
  pselect6: { x64: 270, arm64: 72 },
  epoll_create1: { x64: 291, arm64: 20 },
  epoll_ctl: { x64: 233, arm64: 21 },
  epoll_wait: { x64: 232 },
  epoll_pwait: { x64: 281, arm64: 22 },
  clock_nanosleep: { x64: 230, arm64: 115 },
  nanosleep: { x64: 35, arm64: 101 },
  // Process and system information
  clock_gettime: { x64: 228, arm64: 113 },
  clock_getres: { x64: 229, arm64: 114 },
  gettimeofday: { x64: 96, arm64: 169 },
  getpid: { x64: 39, arm64: 172 },
  getppid: { x64: 110, arm64: 173 },
  gettid: { x64: 186, arm64: 178 },
  getuid: { x64: 102, arm64: 174 },
  geteuid: { x64: 107, arm64: 175 },
  getgid: { x64: 104, arm64: 176 },
  getegid: { x64: 108, arm64: 177 },
  getrandom: { x64: 318, arm64: 278 },
  getrlimit: { x64: 97, arm64: 163 },
  uname: { x64: 63, arm64: 160 },
  sysinfo: { x64: 99, arm64: 179 },
};

const { O_RDONLY, O_WRONLY, O_RDWR, O_TRUNC } = constants;
const O_ACCMODE = 3;
const CLONE_FILES = 0x400;
const CLONE_THREAD = 0x1_0000;
const THREAD_FLAGS = CLONE_THREAD | CLONE_FILES;
const OWN_PROCESS = 0;

/** F_SETOWN is deliberately omitted, because it can make the kernel signal another process. */
const FCNTL_COMMANDS = {
  F_DUPFD: 0,
  F_GETFD: 1,
  F_SETFD: 2,
  F_GETFL: 3,
  F_SETFL: 4,
  F_OFD_GETLK: 36,
  F_OFD_SETLK: 37,
  F_DUPFD_CLOEXEC: 1030,
};

/** Node.js uses this ioctl to make its own pipes non-blocking. */
const FIONBIO = 0x5421;

const SHARING_CALLS: Readonly<Record<string, AllowedCall>> = {
  ioctl: { x64: 16, arm64: 29, only: { argument: 1, values: [FIDEDUPERANGE, FS_IOC_FIEMAP, FIONBIO] } },
  // Leases are safe to allow, because they only signal the process that holds them.
  fcntl: {
    x64: 72,
    arm64: 25,
    only: { argument: 1, values: [...Object.values(FCNTL_COMMANDS), F_SETSIG, F_SETLEASE] },
  },
  // Node.js needs these to start.
  pipe2: { x64: 293, arm64: 59 },
  sched_getparam: { x64: 143, arm64: 121 },
  sched_getscheduler: { x64: 145, arm64: 120 },
};

/** Returns the allowed system calls by name. `pid` is the ID of the sandboxed process. */
export function allowedCalls(
  pid: number,
  { mayShareBlocks = false }: Pick<Sandbox, 'mayShareBlocks'> = {},
): Readonly<Record<string, AllowedCall>> {
  return {
    ...BASE_CALLS,
    // Filter the flags, because Landlock version 1 checks neither O_TRUNC nor access mode 3, which opens a file without
    // requiring any access right.
    openat: {
      x64: 257,
      arm64: 56,
      only: { argument: 2, mask: O_ACCMODE | O_TRUNC, values: [O_RDONLY, O_WRONLY, O_RDWR] },
    },
    // Allow only threads, which exit with their process. clone3 is omitted because seccomp cannot inspect its flags,
    // and libc falls back to clone.
    clone: { x64: 56, arm64: 220, only: { argument: 0, mask: THREAD_FLAGS, values: [THREAD_FLAGS] } },
    fcntl: { x64: 72, arm64: 25, only: { argument: 1, values: Object.values(FCNTL_COMMANDS) } },
    prlimit64: { x64: 302, arm64: 261, only: { argument: 0, values: [OWN_PROCESS] } },
    // abort(3) sends a signal to its own thread.
    tgkill: { x64: 234, arm64: 131, only: { argument: 0, values: [pid] } },
    ...(mayShareBlocks && SHARING_CALLS),
  };
}
