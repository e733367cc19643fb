/** Finds nova-compute among the processes of this host, also in a container. Source: proc(5). */
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';

export interface NovaProcess {
  /** Its directory in `/proc`. Only its own user and root can read `root` and `environ` there. */
  readonly directory: string;
  /** Its command line. */
  readonly words: readonly string[];
  /** Whether it has CAP_DAC_OVERRIDE for the files of other users, as root usually has. */
  readonly ignoresModes: boolean;
}

const PROGRAM = 'nova-compute';
/** From linux/capability.h. */
const CAP_DAC_OVERRIDE = 1n << 1n;

/** Any local user can give a process this name. So callers examine all results, and not only the first. */
export async function findNovaProcesses(root = '/'): Promise<readonly NovaProcess[]> {
  const names = await readdir(join(root, 'proc')).catch(() => []); // without /proc, no process is found
  const found: NovaProcess[] = [];
  for (const pid of names.filter((name) => /^\d+$/.test(name))) {
    const process = await describeNovaProcess(pid, root);
    if (process) found.push(process);
  }
  return found;
}

/** Undefined if the process is another program, or has ended. */
export async function describeNovaProcess(pid: string, root = '/'): Promise<NovaProcess | undefined> {
  const directory = join(root, 'proc', pid);
  // A process that has ended has no files.
  const read = (name: string): Promise<string> => readFile(join(directory, name), 'utf8').catch(() => '');
  const words = (await read('cmdline')).split('\0');
  const [interpreter = '', ...rest] = words;
  const program = /\/?python[\d.]*$/.test(interpreter) ? rest.find((word) => !word.startsWith('-')) : interpreter;
  if (program?.split('/').at(-1) !== PROGRAM) return undefined;
  const status = await read('status');
  const capabilities = BigInt(`0x${/^CapEff:\s*(\w+)/m.exec(status)?.[1] ?? 0}`);
  // In a user namespace, any user has all capabilities, but only for her own files.
  const isRoot = /^Uid:\s*\d+\s+0\s/m.test(status);
  const mapsAllUsers = /^\s*0\s+0\s+4294967295$/m.test(await read('uid_map'));
  return { directory, words, ignoresModes: (isRoot || mapsAllUsers) && (capabilities & CAP_DAC_OVERRIDE) !== 0n };
}
