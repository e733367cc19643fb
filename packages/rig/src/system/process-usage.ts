import { readdir, readFile } from 'node:fs/promises';

/** The unit of CPU times in /proc (USER_HZ), which is the same on every Linux platform that Node.js supports. */
const TICKS_PER_SECOND = 100;

export interface Usage {
  readonly cpuSeconds: number;
  /** Peak RSS of the largest process. */
  readonly peakRssMiB: number;
}

/**
 * Returns the CPU time and memory of a process and its running descendants, with 10 ms resolution. Processes that have
 * exited count as 0.
 */
export async function usageOfTree(pid: number): Promise<Usage> {
  const usages = await Promise.all((await treeOf(pid)).map(usageOf));
  return {
    cpuSeconds: usages.reduce((sum, { cpuSeconds }) => sum + cpuSeconds, 0),
    peakRssMiB: Math.max(...usages.map(({ peakRssMiB }) => peakRssMiB)),
  };
}

async function usageOf(pid: number): Promise<Usage> {
  const [[user = 0, system = 0], peakRssMiB] = await Promise.all([cpuTicksOf(pid), peakRssMiBOf(pid)]);
  return { cpuSeconds: (user + system) / TICKS_PER_SECOND, peakRssMiB };
}

/** A thread's CPU time and I/O since it started. */
export interface ThreadUsage {
  readonly id: number;
  /** `main` for the first thread, and otherwise the kernel's thread name of at most 15 characters. */
  readonly name: string;
  readonly cpuSeconds: number;
  /**
   * Bytes read from files and sockets, including page cache hits. A file clone or `sendfile` counts as both a read and
   * a write.
   */
  readonly readBytes: number;
  readonly writtenBytes: number;
}

/**
 * Returns the usage of each running thread of a process. See proc_pid_io(5), and `schedstat` in the kernel's
 * sched-stats.rst.
 */
export async function usageOfThreads(pid: number): Promise<readonly ThreadUsage[]> {
  const ids = await readdir(`/proc/${pid}/task`).catch(() => []); // the process has exited
  const reading = ids.map(async (id) => {
    const read = (file: string): Promise<string> => readUnlessEnded(`/proc/${pid}/task/${id}/${file}`);
    const [name, times, io] = await Promise.all([read('comm'), read('schedstat'), read('io')]);
    return {
      id: Number(id),
      name: Number(id) === pid ? 'main' : name.trim(),
      cpuSeconds: Number(times.split(' ')[0]) / 1e9,
      readBytes: fieldOf(io, 'rchar'),
      writtenBytes: fieldOf(io, 'wchar'),
    };
  });
  return await Promise.all(reading);
}

/** Returns the peak RSS of a process so far, or 0 if it has exited. */
export async function peakRssMiBOf(pid: number): Promise<number> {
  return fieldOf(await readUnlessEnded(`/proc/${pid}/status`), 'VmHWM') / 1024;
}

export interface ProcessPeak {
  readonly peakRssMiB: number;
  /** The file-backed portion: the program and its libraries. These pages are shared with other processes. */
  readonly programMiB: number;
}

/** Returns the peak memory of a process and of each of its running descendants. */
export async function peaksOfTree(pid: number): Promise<readonly ProcessPeak[]> {
  const reading = (await treeOf(pid)).map((each) => readUnlessEnded(`/proc/${each}/status`));
  return (await Promise.all(reading)).map((status) => ({
    peakRssMiB: fieldOf(status, 'VmHWM') / 1024,
    programMiB: fieldOf(status, 'RssFile') / 1024,
  }));
}

/**
 * Returns the fields of /proc/PID/stat (proc_pid_stat(5)), starting at field 3. Empty if the process does not exist.
 */
async function statOf(pid: number): Promise<readonly string[]> {
  const text = await readUnlessEnded(`/proc/${pid}/stat`);
  return text.slice(text.lastIndexOf(')') + 2).split(' '); // the name in parentheses may contain spaces
}

/** Returns fields 14 to 17: the user and system time of the process and of its exited children. */
async function cpuTicksOf(pid: number): Promise<readonly number[]> {
  return (await statOf(pid)).slice(11, 15).map(Number);
}

/**
 * Returns field 22, the process's start time in clock ticks since boot, or undefined if it has exited. PIDs can be
 * reused, but a PID and a start time together identify a process.
 */
export async function startTicksOf(pid: number): Promise<string | undefined> {
  const fields = await statOf(pid);
  return fields[0] === 'Z' ? undefined : fields[19];
}

/** Returns the total CPU time in seconds of all descendants of a process, including those that have exited. */
export async function cpuSecondsOfChildren(pid: number): Promise<number> {
  const [, ...descendants] = await treeOf(pid);
  const [, , ...ended] = await cpuTicksOf(pid);
  const ticks = [...ended, ...(await Promise.all(descendants.map(cpuTicksOf))).flat()];
  return ticks.reduce((sum, value) => sum + value, 0) / TICKS_PER_SECOND;
}

async function treeOf(pid: number): Promise<readonly number[]> {
  const threads = await readdir(`/proc/${pid}/task`).catch(() => []); // the process has exited
  const lists = await Promise.all(threads.map((thread) => readUnlessEnded(`/proc/${pid}/task/${thread}/children`)));
  const children = lists.join(' ').split(/\s+/).filter(Boolean).map(Number);
  return [pid, ...(await Promise.all(children.map((child) => treeOf(child)))).flat()];
}

/** The current memory usage of a process, in MiB. */
export interface ProcessMemory {
  /** All resident pages, including the program's pages that are shared with other processes. */
  readonly rssMiB: number;
  /** Like `rssMiB`, but each shared page is divided by the number of processes that map it. */
  readonly pssMiB: number;
  /** Memory that is freed when the process exits. */
  readonly privateMiB: number;
}

/**
 * Returns a process's current memory usage. Each call costs the kernel a millisecond or more.
 * @throws if the process has exited
 */
export async function memoryOf(pid: number): Promise<ProcessMemory> {
  const text = await readFile(`/proc/${pid}/smaps_rollup`, 'utf8');
  return {
    rssMiB: fieldOf(text, 'Rss') / 1024,
    pssMiB: fieldOf(text, 'Pss') / 1024,
    privateMiB: (fieldOf(text, 'Private_Clean') + fieldOf(text, 'Private_Dirty')) / 1024,
  };
}

function fieldOf(text: string, name: string): number {
  return Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(text)?.[1] ?? 0);
}

/** CPU time since boot, summed over all cores. */
export interface MachineTime {
  readonly busySeconds: number;
  readonly idleSeconds: number;
}

/**
 * Reads the first line of /proc/stat (proc(5)). I/O wait counts as busy time, because all hosts in a load test share
 * this machine's disk. Time stolen by a hypervisor also counts as busy.
 */
export async function readMachineTime(): Promise<MachineTime> {
  const fields = (/^cpu +(.*)$/m.exec(await readFile('/proc/stat', 'utf8'))?.[1] ?? '').split(' ').map(Number);
  const [user = 0, nice = 0, system = 0, idle = 0, waiting = 0, irq = 0, softirq = 0, stolen = 0] = fields;
  const busy = user + nice + system + waiting + irq + softirq + stolen;
  return { busySeconds: busy / TICKS_PER_SECOND, idleSeconds: idle / TICKS_PER_SECOND };
}

function readUnlessEnded(path: string): Promise<string> {
  return readFile(path, 'utf8').catch(() => ''); // a process's files disappear when it exits
}
