import { readdir, readFile } from 'node:fs/promises';

/** Unit of CPU times in /proc (USER_HZ), the same on every Linux that Node.js supports. */
const TICKS_PER_SECOND = 100;

export interface Usage {
  readonly cpuSeconds: number;
  /** Of the largest process. */
  readonly peakRssMiB: number;
}

/** CPU time and memory of a process and all its descendants that run now. Precise to 10 ms. Ended processes have 0. */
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

/** The CPU time and the bytes of one thread since it began. */
export interface ThreadUsage {
  readonly id: number;
  /** `main` for the first thread. Otherwise the name in the kernel, which has at most 15 characters. */
  readonly name: string;
  readonly cpuSeconds: number;
  /** From files and sockets, also from the page cache. A clone or `sendfile` counts as a read and as a write. */
  readonly readBytes: number;
  readonly writtenBytes: number;
}

/** The threads of a process that run now. See proc_pid_io(5), and `schedstat` in the kernel's sched-stats.rst. */
export async function usageOfThreads(pid: number): Promise<readonly ThreadUsage[]> {
  const ids = await readdir(`/proc/${pid}/task`).catch(() => []); // the process has ended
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

/** The most memory that a process has used so far. 0 if it has ended. */
export async function peakRssMiBOf(pid: number): Promise<number> {
  return fieldOf(await readUnlessEnded(`/proc/${pid}/status`), 'VmHWM') / 1024;
}

export interface ProcessPeak {
  readonly peakRssMiB: number;
  /** The part that is mapped from files: the program and its libraries. Other processes share these pages. */
  readonly programMiB: number;
}

/** The peaks of a process and all its descendants that run now. */
export async function peaksOfTree(pid: number): Promise<readonly ProcessPeak[]> {
  const reading = (await treeOf(pid)).map((each) => readUnlessEnded(`/proc/${each}/status`));
  return (await Promise.all(reading)).map((status) => ({
    peakRssMiB: fieldOf(status, 'VmHWM') / 1024,
    programMiB: fieldOf(status, 'RssFile') / 1024,
  }));
}

/** Fields of /proc/PID/stat (proc_pid_stat(5)) from field 3 on. Empty if there is no such process. */
async function statOf(pid: number): Promise<readonly string[]> {
  const text = await readUnlessEnded(`/proc/${pid}/stat`);
  return text.slice(text.lastIndexOf(')') + 2).split(' '); // the name in parentheses may contain spaces
}

/** Fields 14 to 17: user and system time of the process, and of its children that have ended. */
async function cpuTicksOf(pid: number): Promise<readonly number[]> {
  return (await statOf(pid)).slice(11, 15).map(Number);
}

/**
 * Field 22: when the process started, in clock ticks since the machine started. Undefined if it has ended. Together
 * with the pid it identifies a process, because a pid can be used again.
 */
export async function startTicksOf(pid: number): Promise<string | undefined> {
  const fields = await statOf(pid);
  return fields[0] === 'Z' ? undefined : fields[19];
}

/** CPU time of all descendants of a process since it began, with those that have ended. In seconds. */
export async function cpuSecondsOfChildren(pid: number): Promise<number> {
  const [, ...descendants] = await treeOf(pid);
  const [, , ...ended] = await cpuTicksOf(pid);
  const ticks = [...ended, ...(await Promise.all(descendants.map(cpuTicksOf))).flat()];
  return ticks.reduce((sum, value) => sum + value, 0) / TICKS_PER_SECOND;
}

async function treeOf(pid: number): Promise<readonly number[]> {
  const threads = await readdir(`/proc/${pid}/task`).catch(() => []); // the process has ended
  const lists = await Promise.all(threads.map((thread) => readUnlessEnded(`/proc/${pid}/task/${thread}/children`)));
  const children = lists.join(' ').split(/\s+/).filter(Boolean).map(Number);
  return [pid, ...(await Promise.all(children.map((child) => treeOf(child)))).flat()];
}

/** Memory of a process now, in MiB. */
export interface ProcessMemory {
  /** All pages in memory, including those of the program file, which other processes use too. */
  readonly rssMiB: number;
  /** The same, with each shared page divided by the number of its users. */
  readonly pssMiB: number;
  /** Memory that is freed when the process ends. */
  readonly privateMiB: number;
}

/** Takes the kernel a millisecond or more. @throws if the process has ended */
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

/** Time of all cores together since the machine started. */
export interface MachineTime {
  readonly busySeconds: number;
  readonly idleSeconds: number;
}

/**
 * Reads the first line of /proc/stat (proc(5)). Waiting for a disk is busy time, because all hosts of a storm share the
 * disk of this machine. So is time that a hypervisor took away.
 */
export async function readMachineTime(): Promise<MachineTime> {
  const fields = (/^cpu +(.*)$/m.exec(await readFile('/proc/stat', 'utf8'))?.[1] ?? '').split(' ').map(Number);
  const [user = 0, nice = 0, system = 0, idle = 0, waiting = 0, irq = 0, softirq = 0, stolen = 0] = fields;
  const busy = user + nice + system + waiting + irq + softirq + stolen;
  return { busySeconds: busy / TICKS_PER_SECOND, idleSeconds: idle / TICKS_PER_SECOND };
}

function readUnlessEnded(path: string): Promise<string> {
  return readFile(path, 'utf8').catch(() => ''); // the files of a process disappear when it ends
}
