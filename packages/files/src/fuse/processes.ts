/** Information about the processes that send FUSE requests, from proc_pid_stat(5) and proc_pid_status(5). */
import { readdirSync, readFileSync } from 'node:fs';

/** Field indexes in `stat`, counted from the field after the program name. */
const FLAGS_AT = 6;
const START_TIME_AT = 19;
const PENDING_SIGNALS_AT = 28;
/** Task flags from linux/sched.h: the task is exiting, and the task was killed by a signal. */
const PF_EXITING = 0x4;
const PF_SIGNALED = 0x400;
/** When any signal terminates a process, the kernel sends SIGKILL to each of its threads. */
const SIGKILL_BIT = 1 << 8;

interface TaskFacts {
  readonly program: string;
  /** The task's start time, in clock ticks since boot. */
  readonly startTicks: number;
  /** Whether a signal has killed the task, or will kill it as soon as its request is replied to. */
  readonly isKilled: boolean;
  readonly isExiting: boolean;
}

/** Describes a thread or process. Returns undefined if it has exited or is outside this PID namespace. */
export function describeTask(id: number): TaskFacts | undefined {
  const [, program, rest = ''] = /^\d+ \((.*)\) (.*)$/s.exec(readOfTask(id, 'stat')) ?? [];
  if (program === undefined) return undefined;
  const fields = rest.split(' ');
  const isKilled = Number(fields[FLAGS_AT]) & PF_SIGNALED || Number(fields[PENDING_SIGNALS_AT]) & SIGKILL_BIT;
  const isExiting = (Number(fields[FLAGS_AT]) & PF_EXITING) !== 0;
  return { program, startTicks: Number(fields[START_TIME_AT]), isKilled: isKilled !== 0, isExiting };
}

/**
 * Whether all threads of a process are exiting. Such a process still waits for its asynchronous reads, and ignores
 * SIGKILL.
 */
export function isExiting(process: number): boolean {
  if (!describeTask(process)?.isExiting) return false;
  try {
    const threads = readdirSync(`/proc/${process}/task`).map((thread) => describeTask(Number(thread)));
    return threads.every((thread) => thread === undefined || thread.isExiting);
  } catch {
    return false; // the process has exited
  }
}

/** Returns the ID of the process that a thread belongs to, or 0 if it is unknown. */
export function processOf(thread: number): number {
  return Number(/^Tgid:\s*(\d+)/m.exec(readOfTask(thread, 'status'))?.[1] ?? 0);
}

function readOfTask(id: number, name: string): string {
  try {
    return readFileSync(`/proc/${id}/${name}`, 'utf8');
  } catch {
    return ''; // the task has exited
  }
}
