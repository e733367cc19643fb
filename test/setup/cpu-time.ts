// Records the CPU time of each test file, including its threads and the processes that it has started and waited for.
import { readFileSync } from 'node:fs';
import { afterAll } from 'vitest';

declare module 'vitest' {
  interface TaskMeta {
    cpuSeconds?: number;
  }
}

const TICKS_PER_SECOND = 100;

/** Adds up utime, stime, cutime and cstime. See proc_pid_stat(5). */
function readCpuSeconds(): number {
  const stat = readFileSync('/proc/self/stat', 'utf8');
  const times = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(11, 15);
  return times.reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_SECOND;
}

const before = readCpuSeconds();

// oxlint-disable-next-line no-empty-pattern -- vitest requires a pattern for the context
afterAll(({}, file) => {
  file.meta.cpuSeconds = readCpuSeconds() - before;
});
