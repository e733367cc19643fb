/** Finds the nova-compute and libvirt processes on this host, including those in containers. Source: proc(5). */
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';

export interface NovaProcess {
  /** The process's directory in `/proc`. Only the process's user and root can read `root` and `environ` in it. */
  readonly directory: string;
  /** The start time, which distinguishes this process from a later one with the same PID. */
  readonly startTicks: string;
  /** The effective user ID, as seen from this host. */
  readonly uid: number;
  /** The command-line arguments, starting with the program. */
  readonly args: readonly string[];
  /** Whether the process has CAP_DAC_OVERRIDE for other users' files, as root usually does. */
  readonly ignoresModes: boolean;
}

const PROGRAM = 'nova-compute';
/** The libvirt daemons that start QEMU. */
const LIBVIRT_PROGRAMS = /^Name:\s*(?:libvirtd|virtqemud)$/m;
/** From linux/capability.h. */
const CAP_DAC_OVERRIDE = 1n << 1n;
/** Indexes in the result of `readStat`. */
const STATE_AT = 0;
const PARENT_AT = 1;
const START_TIME_AT = 19;
const INIT = '1';
const ROOT = 0;

/**
 * Lists the processes named nova-compute. Any local user can give a process that name, so pass `owner` to accept only
 * the processes of that user and of root. Without `owner`, the caller must check every result instead of trusting the
 * first.
 */
export async function findNovaProcesses(root = '/', owner?: number): Promise<readonly NovaProcess[]> {
  const found: NovaProcess[] = [];
  for (const pid of await listProcesses(root)) {
    const process = await describeNovaProcess(pid, root);
    if (process && [ROOT, owner ?? process.uid].includes(process.uid)) found.push(process);
  }
  return found;
}

/** Returns undefined if the process is not nova-compute or has exited. */
export async function describeNovaProcess(pid: string, root = '/'): Promise<NovaProcess | undefined> {
  const directory = join(root, 'proc', pid);
  const args = (await readOfProcess(directory, 'cmdline')).split('\0');
  const [interpreter = '', ...rest] = args;
  const program = /\/?python[\d.]*$/.test(interpreter) ? rest.find((word) => !word.startsWith('-')) : interpreter;
  if (program?.split('/').at(-1) !== PROGRAM) return undefined;
  const status = await readOfProcess(directory, 'status');
  const uid = uidIn(status);
  const capabilities = BigInt(`0x${/^CapEff:\s*(\w+)/m.exec(status)?.[1] ?? 0}`);
  // Inside a user namespace any user can hold all capabilities, but they apply only to that user's own files.
  const mapsAllUsers = /^\s*0\s+0\s+4294967295$/m.test(await readOfProcess(directory, 'uid_map'));
  const ignoresModes = (uid === ROOT || mapsAllUsers) && (capabilities & CAP_DAC_OVERRIDE) !== 0n;
  return { directory, startTicks: (await readStat(directory))[START_TIME_AT] ?? '', uid, args, ignoresModes };
}

/**
 * Identifies the current run of the service that holds one of Nova's locks, or returns undefined if the holder has
 * exited. The holder is normally nova-compute itself. A worker or helper process stands for its parent.
 */
export async function identifyService(holder: string): Promise<string | undefined> {
  const parent = (await readStat(join('/proc', holder)))[PARENT_AT] ?? INIT;
  const isNova = async (pid: string): Promise<boolean> => (await describeNovaProcess(pid)) !== undefined;
  const isChild = (await isNova(parent)) || (parent !== INIT && !(await isNova(holder)));
  return (isChild ? await identifyProcess(parent) : undefined) ?? (await identifyProcess(holder));
}

/** Whether the process that `identifyService` identified is still running. */
export async function isRunning(service: string): Promise<boolean> {
  return service === (await identifyProcess(service.split(' ')[0] ?? ''));
}

/** Combines the PID with the start time and the boot ID, because PIDs are reused. */
async function identifyProcess(pid: string): Promise<string | undefined> {
  const { [STATE_AT]: state, [START_TIME_AT]: startTicks } = await readStat(join('/proc', pid));
  if (startTicks === undefined || state === 'Z') return undefined;
  return [pid, startTicks, (await readOfProcess('/proc', 'sys/kernel/random/boot_id')).trim()].join(' ');
}

/** Returns the fields of `/proc/PID/stat` that follow the program name. */
async function readStat(directory: string): Promise<readonly string[]> {
  return (await readOfProcess(directory, 'stat')).replace(/^.*\) /s, '').split(' ');
}

/**
 * Returns the `/proc` directory of the libvirt daemon that runs as root. Pass the previous result as `earlier`, which
 * usually avoids a search.
 */
export async function findLibvirt(root: string, earlier: string | undefined): Promise<string | undefined> {
  if (earlier !== undefined && (await isLibvirt(earlier))) return earlier;
  for (const pid of await listProcesses(root)) {
    const directory = join(root, 'proc', pid);
    if (await isLibvirt(directory)) return directory;
  }
  return undefined;
}

async function isLibvirt(directory: string): Promise<boolean> {
  const status = await readOfProcess(directory, 'status');
  return LIBVIRT_PROGRAMS.test(status) && uidIn(status) === ROOT;
}

function readOfProcess(directory: string, name: string): Promise<string> {
  return readFile(join(directory, name), 'utf8').catch(() => ''); // the process has exited
}

/** Returns the PIDs in ascending order, so that a process usually comes before its children. */
async function listProcesses(root: string): Promise<readonly string[]> {
  const names = await readdir(join(root, 'proc')).catch(() => []); // /proc may be unavailable
  return names.filter((name) => /^\d+$/.test(name)).toSorted((a, b) => Number(a) - Number(b));
}

function uidIn(status: string): number {
  return Number(/^Uid:\s*\d+\s+(\d+)/m.exec(status)?.[1]);
}
