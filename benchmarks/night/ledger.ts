// Counts what the processes of one machine do in a step. Only `seconds` depends on the load of the machine.
import { readFile, writeFile } from 'node:fs/promises';
import { usageOfThreads, usageOfTree } from '@quarry/storm';
import { alignColumns, rounded } from '../bench.ts';

const MIB = 2 ** 20;

export interface Step {
  readonly title: string;
  readonly seconds: number;
  readonly cpuSeconds: number;
  /** Of the node or seeder alone. */
  readonly mainSeconds: number;
  readonly peakBytes: number;
  /** By calls on files and sockets. All that is hashed was read this way. A clone does not count. */
  readonly readBytes: number;
  readonly diskReadBytes: number;
  readonly diskWrittenBytes: number;
  readonly storeBytes: number;
}

type Sums = Omit<Step, 'title' | 'peakBytes'>;

async function readField(pid: number, file: string, name: string): Promise<number> {
  return Number(new RegExp(`^${name}:\\s*(\\d+)`, 'm').exec(await readFile(`/proc/${pid}/${file}`, 'utf8'))?.[1]);
}

async function count(pids: readonly number[], storeBytes: number): Promise<Sums> {
  const sum = async (of: (pid: number) => Promise<number>): Promise<number> =>
    (await Promise.all(pids.map(of))).reduce((total, value) => total + value);
  return {
    seconds: performance.now() / 1000,
    cpuSeconds: await sum(async (pid) => (await usageOfTree(pid)).cpuSeconds),
    mainSeconds: (await usageOfThreads(pids[0] ?? 0)).find(({ name }) => name === 'main')?.cpuSeconds ?? 0,
    readBytes: await sum((pid) => readField(pid, 'io', 'rchar')),
    diskReadBytes: await sum((pid) => readField(pid, 'io', 'read_bytes')),
    diskWrittenBytes: await sum((pid) => readField(pid, 'io', 'write_bytes')),
    storeBytes,
  };
}

/** Starts to count. The first process is the daemon. The result ends the step. */
export async function beginStep(title: string, pids: readonly number[], storeBytes: () => number) {
  const [daemon = 0] = pids;
  await writeFile(`/proc/${daemon}/clear_refs`, '5'); // begins a new peak: see proc_pid_clear_refs(5)
  const before = await count(pids, storeBytes());
  return async (): Promise<Step> => {
    const after = await count(pids, storeBytes());
    const added = Object.entries(after).map(([name, value]) => [name, rounded(value - before[name as keyof Sums])]);
    const peakBytes = 1024 * (await readField(daemon, 'status', 'VmHWM'));
    return { title, peakBytes, ...(Object.fromEntries(added) as Sums) };
  };
}

export function tableOf(heading: string, steps: readonly Step[]): string {
  const times = ['seconds', 'cpuSeconds', 'mainSeconds'] as const;
  const sizes = ['peakBytes', 'readBytes', 'diskReadBytes', 'diskWrittenBytes', 'storeBytes'] as const;
  return alignColumns([
    [heading, 's', 'CPU s', 'main s', 'peak MiB', 'read', 'from disk', 'to disk', 'from the store'],
    ...steps.map((step) => [
      step.title,
      ...times.map((name) => step[name].toFixed(1)),
      ...sizes.map((name) => (step[name] / MIB).toFixed(1)),
    ]),
  ]).join('\n');
}
