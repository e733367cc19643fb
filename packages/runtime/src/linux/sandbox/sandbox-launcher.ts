/**
 * The launcher that `sandboxCommand` starts. It restricts its main thread, then replaces itself with the command.
 * execve(2) terminates the other Node.js threads, which are unrestricted. If any step fails, the command does not run.
 */
import { constants, getPriority, setPriority } from 'node:os';
import { errorCode, messageOf } from '../../coded-error.ts';
import { callLibc } from '../libc.ts';
import { allowedCalls } from './allowed-calls.ts';
import { restrictCalls } from './restrict-calls.ts';
import { restrictFiles } from './restrict-files.ts';
import { NO_SANDBOX_EXIT_CODE } from './sandbox-command.ts';
import type { Launch } from './sandbox-command.ts';

const PRCTL = 'int prctl(int, long, long, long, long)';
const PR_SET_PDEATHSIG = 1;
const PR_SET_NO_NEW_PRIVS = 38;
const CAPABILITY_VERSION_3 = 0x2008_0522;
/** The effective, permitted and inheritable capability sets take two words each. */
const CAPABILITY_WORDS = 6;
const RLIMIT_NPROC = 6;
/**
 * The limit on the user's total thread count, checked when the program starts a thread. It is well below the 4915 or
 * more threads that systemd allows each service.
 */
const MAX_THREADS = 2048n;
const CLOSE_RANGE = 436;
const CLOSE_RANGE_CLOEXEC = 4;
const STANDARD_DESCRIPTORS = [0, 1, 2];
const LAST_DESCRIPTOR = 0xffff_ffff;
const FCNTL = 'int fcntl(int, int, int)';
const F_SETFD = 2;
const F_SETFL = 4;

/** Drops all capabilities. `no_new_privs` prevents root from regaining them when it executes a program. */
function dropPrivileges(): void {
  callLibc(PRCTL, PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  callLibc('int capset(void *, void *)', Uint32Array.of(CAPABILITY_VERSION_3, 0), new Uint32Array(CAPABILITY_WORDS));
}

function limitThreads(): void {
  try {
    callLibc('int setrlimit(int, void *)', RLIMIT_NPROC, BigUint64Array.of(MAX_THREADS, MAX_THREADS));
  } catch (error) {
    const isAlreadyLower = errorCode(error) === 'EPERM';
    if (!isAlreadyLower) throw error;
  }
}

function exitWithParent(parentPid: number): void {
  callLibc(PRCTL, PR_SET_PDEATHSIG, constants.signals.SIGKILL, 0, 0, 0);
  if (process.ppid !== parentPid) throw new Error('the parent process has exited');
}

/** Prevents descriptors from leaking into the program: native modules such as LevelDB open files without O_CLOEXEC. */
function passOnlyStandardDescriptors(): void {
  callLibc('long syscall(long, long, long, long)', CLOSE_RANGE, 0, LAST_DESCRIPTOR, CLOSE_RANGE_CLOEXEC);
  for (const fd of STANDARD_DESCRIPTORS) {
    // Clear O_CLOEXEC and O_NONBLOCK, which Node.js sets on these descriptors.
    callLibc(FCNTL, fd, F_SETFD, 0);
    callLibc(FCNTL, fd, F_SETFL, 0);
  }
}

function execute({ command, environment }: Launch): void {
  const variables = Object.entries(environment).map(([name, value]) => `${name}=${value}`);
  const prototype = 'int execve(const char *, const char **, const char **)';
  callLibc(prototype, command[0], [...command, null], [...variables, null]);
}

function step(name: string, action: () => void): void {
  try {
    action();
  } catch (error) {
    console.error(`${name}: ${messageOf(error)}`);
    process.exit(NO_SANDBOX_EXIT_CODE);
  }
}

const launch = JSON.parse(process.argv[2] ?? '') as Launch;
step('priority', () => setPriority(Math.min(constants.priority.PRIORITY_LOW, getPriority() + launch.niceness)));
step('privileges', dropPrivileges);
step('threads', limitThreads);
step('parent', () => exitWithParent(launch.parentPid));
step('Landlock', () => restrictFiles(launch.readable, launch.writable));
step('descriptors', passOnlyStandardDescriptors);
step('seccomp', () => restrictCalls(Object.values(allowedCalls(process.pid, launch))));
step('start', () => execute(launch));
