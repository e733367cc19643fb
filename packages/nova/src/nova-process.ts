/** Finds nova-compute and libvirt among the processes of this host, also in containers. Source: proc(5). */
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';

export interface NovaProcess {
  /** The directory of the process in `/proc`. Only its own user and root can read `root` and `environ` there. */
  readonly directory: string;
  /** Differs from that of a later process with the same directory. */
  readonly startTicks: string;
  /** The effective user, as this host numbers it. */
  readonly uid: number;
  /** The command line. */
  readonly words: readonly string[];
  /** Whether it has CAP_DAC_OVERRIDE for the files of other users, as root usually has. */
  readonly ignoresModes: boolean;
}

const PROGRAM = 'nova-compute';
/** The daemons of libvirt that start QEMU. */
const LIBVIRT_PROGRAMS = /^Name:\s*(?:libvirtd|virtqemud)$/m;
/** From linux/capability.h. */
const CAP_DAC_OVERRIDE = 1n << 1n;
/** A field of `stat`, counted from the one after the name of the program. */
const START_TIME_AT = 19;
const ROOT = 0;

/**
 * Any local user can give a process the name of nova-compute. With `owner`, only the processes of that user and of root
 * count. Without it, the caller must examine all results, and not only the first.
 */
export async function findNovaProcesses(root = '/', owner?: number): Promise<readonly NovaProcess[]> {
  const found: NovaProcess[] = [];
  for (const pid of await listProcesses(root)) {
    const process = await describeNovaProcess(pid, root);
    if (process && [ROOT, owner ?? process.uid].includes(process.uid)) found.push(process);
  }
  return found;
}

/** Undefined if the process is another program, or has ended. */
export async function describeNovaProcess(pid: string, root = '/'): Promise<NovaProcess | undefined> {
  const directory = join(root, 'proc', pid);
  const words = (await readOfProcess(directory, 'cmdline')).split('\0');
  const [interpreter = '', ...rest] = words;
  const program = /\/?python[\d.]*$/.test(interpreter) ? rest.find((word) => !word.startsWith('-')) : interpreter;
  if (program?.split('/').at(-1) !== PROGRAM) return undefined;
  const status = await readOfProcess(directory, 'status');
  const uid = uidIn(status);
  const capabilities = BigInt(`0x${/^CapEff:\s*(\w+)/m.exec(status)?.[1] ?? 0}`);
  // In a user namespace, any user has all capabilities, but only for her own files.
  const mapsAllUsers = /^\s*0\s+0\s+4294967295$/m.test(await readOfProcess(directory, 'uid_map'));
  const ignoresModes = (uid === ROOT || mapsAllUsers) && (capabilities & CAP_DAC_OVERRIDE) !== 0n;
  const fields = (await readOfProcess(directory, 'stat')).replace(/^.*\) /s, '').split(' ');
  return { directory, startTicks: fields[START_TIME_AT] ?? '', uid, words, ignoresModes };
}

/** The directory in `/proc` of root's libvirt. `earlier` is the last result, which usually saves the search. */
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
  return readFile(join(directory, name), 'utf8').catch(() => ''); // a process that has ended has no files
}

/** In ascending order, so that a process usually comes before its children. */
async function listProcesses(root: string): Promise<readonly string[]> {
  const names = await readdir(join(root, 'proc')).catch(() => []); // without /proc, no process is found
  return names.filter((name) => /^\d+$/.test(name)).toSorted((a, b) => Number(a) - Number(b));
}

function uidIn(status: string): number {
  return Number(/^Uid:\s*\d+\s+(\d+)/m.exec(status)?.[1]);
}
