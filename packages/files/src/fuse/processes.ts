/** Facts about the processes that send requests, from proc_pid_stat(5) and proc_pid_status(5). */
import { readdirSync, readFileSync } from 'node:fs';

/** Fields of `stat`, counted from the one after the name of the program. */
const FLAGS_AT = 6;
const START_TIME_AT = 19;
const PENDING_SIGNALS_AT = 28;
/** From linux/sched.h: the task is ending, and a signal has ended it. */
const PF_EXITING = 0x4;
const PF_SIGNALED = 0x400;
/** The kernel sends SIGKILL to each thread of a process that any signal ends. */
const SIGKILL_BIT = 1 << 8;

interface TaskFacts {
  readonly program: string;
  /** Time from the boot to its start. */
  readonly startTicks: number;
  /** Whether a signal has ended it, or will as soon as its request is answered. */
  readonly isKilled: boolean;
  readonly isExiting: boolean;
}

/** Describes a thread or a process. Undefined if it has ended, or is outside of this namespace. */
export function describeTask(id: number): TaskFacts | undefined {
  const [, program, rest = ''] = /^\d+ \((.*)\) (.*)$/s.exec(readOfTask(id, 'stat')) ?? [];
  if (program === undefined) return undefined;
  const fields = rest.split(' ');
  const isKilled = Number(fields[FLAGS_AT]) & PF_SIGNALED || Number(fields[PENDING_SIGNALS_AT]) & SIGKILL_BIT;
  const isExiting = (Number(fields[FLAGS_AT]) & PF_EXITING) !== 0;
  return { program, startTicks: Number(fields[START_TIME_AT]), isKilled: isKilled !== 0, isExiting };
}

/** Whether all threads of a process are ending. It then still waits for its asynchronous reads, and ignores SIGKILL. */
export function isExiting(process: number): boolean {
  if (!describeTask(process)?.isExiting) return false;
  try {
    const threads = readdirSync(`/proc/${process}/task`).map((thread) => describeTask(Number(thread)));
    return threads.every((thread) => thread === undefined || thread.isExiting);
  } catch {
    return false; // the process has ended
  }
}

/** The process of a thread. 0 if it is not known. */
export function processOf(thread: number): number {
  return Number(/^Tgid:\s*(\d+)/m.exec(readOfTask(thread, 'status'))?.[1] ?? 0);
}

function readOfTask(id: number, name: string): string {
  try {
    return readFileSync(`/proc/${id}/${name}`, 'utf8');
  } catch {
    return ''; // the task has ended
  }
}
