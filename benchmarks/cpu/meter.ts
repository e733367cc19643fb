// Reads the CPU time of processes and of their threads from /proc, while they work.
import { systemClock } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { pollUntilSolved, usageOfThreads, usageOfTree } from '@quarry/storm';
import { subtract } from './cpu-time.ts';
import type { CpuTime, ThreadTime } from './cpu-time.ts';

/** Process ids by name, such as `node` and `placer`. */
export type Processes = Readonly<Record<string, number>>;

export interface Meter {
  /** Resolves when the processes have finished their work in the background. Rejects after ten minutes. */
  waitUntilIdle(): Promise<void>;
  /** Waits until the processes are idle, and runs `work`. The result covers the time until they are idle again. */
  measure(work: () => Promise<void>): Promise<CpuTime>;
}

/** A thread that ends loses at most this interval of its time. Its process loses nothing. */
const SAMPLE_MS = 200;
/** Processes are idle if they use less than this share of a core together. */
const IDLE_SHARE = 0.1;
const IDLE_POLL = { everyMs: 0, limitMs: 600_000 };

/** Each call rejects with the reason of the signal when it aborts. */
export function createMeter(processes: Processes, { signal }: Abortable): Meter {
  const waitUntilIdle = (): Promise<void> =>
    pollUntilSolved({ clock: systemClock, signal }, IDLE_POLL, async () => {
      const before = await readCpuTime(processes);
      await systemClock.sleep(SAMPLE_MS, { signal });
      const { threads } = subtract(await readCpuTime(processes), before);
      const seconds = threads.reduce((sum, thread) => sum + thread.seconds, 0);
      return seconds < (IDLE_SHARE * SAMPLE_MS) / 1000 ? undefined : 'the daemons do not become idle';
    });
  return {
    waitUntilIdle,
    async measure(work) {
      await waitUntilIdle();
      const before = await readCpuTime(processes);
      const done = work()
        .then(waitUntilIdle)
        .then(() => true);
      const threads = new Map<number, ThreadTime>();
      for (;;) {
        const isDone = await Promise.race([done, systemClock.sleep(SAMPLE_MS, { signal })]);
        const now = await readCpuTime(processes);
        for (const thread of now.threads) threads.set(thread.id, thread);
        if (isDone) return subtract({ processes: now.processes, threads: [...threads.values()] }, before);
      }
    },
  };
}

async function readCpuTime(pids: Processes): Promise<CpuTime> {
  const processes: Record<string, number> = {};
  const threads: ThreadTime[] = [];
  for (const [process, pid] of Object.entries(pids)) {
    processes[process] = (await usageOfTree(pid)).cpuSeconds;
    // A thread that has ended since it was listed has no time.
    const running = (await usageOfThreads(pid)).filter(({ cpuSeconds }) => cpuSeconds > 0);
    threads.push(...running.map(({ id, name, cpuSeconds }) => ({ id, process, name, seconds: cpuSeconds })));
  }
  return { processes, threads };
}
