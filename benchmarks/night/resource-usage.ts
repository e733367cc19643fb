// Measures the resource usage of one machine's processes during a benchmark step. Only `seconds` depends on machine
// load.
import { readFile, writeFile } from 'node:fs/promises';
import { usageOfThreads, usageOfTree } from '@quarry/rig';
import { alignColumns, rounded } from '../bench.ts';

const MIB = 2 ** 20;

export interface Step {
  readonly title: string;
  readonly seconds: number;
  readonly cpuSeconds: number;
  /** CPU time of the main thread of the node or seeder. */
  readonly mainSeconds: number;
  readonly peakBytes: number;
  /**
   * Bytes read by system calls on files and sockets. This includes all data that was hashed, but not reflink clones.
   */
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

/** Starts measuring a step, and returns a function that ends it. The first PID must be the daemon's. */
export async function beginStep(title: string, pids: readonly number[], storeBytes: () => number) {
  const [daemon = 0] = pids;
  await writeFile(`/proc/${daemon}/clear_refs`, '5'); // resets peak RSS; see proc_pid_clear_refs(5)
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
    [heading, 's', 'CPU s', 'main thread s', 'peak MiB', 'read', 'disk read', 'disk write', 'store read'],
    ...steps.map((step) => [
      step.title,
      ...times.map((name) => step[name].toFixed(2)),
      ...sizes.map((name) => (step[name] / MIB).toFixed(1)),
    ]),
  ]).join('\n');
}
