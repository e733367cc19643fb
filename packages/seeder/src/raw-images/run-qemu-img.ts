/** Runs qemu-img in a sandbox and with limits, because the image of a user may take control of it. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { access, constants, stat } from 'node:fs/promises';
import { delimiter, isAbsolute, join } from 'node:path';
import { limits as contentLimits } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { NO_SANDBOX_EXIT_CODE, sandboxCommand } from '@quarry/runtime/linux';
import { SeederError } from '../seeder-error.ts';
import { refusal } from './inspect-image.ts';

export interface RunOptions extends Abortable {
  /** Whether the process leaves the processor to others. */
  readonly isNice: boolean;
}

/** What one run of qemu-img may use. The paths are absolute. */
export interface Limits {
  readonly cpuSeconds: number;
  readonly addressBytes: number;
  /** The only file that qemu-img can read, apart from the programs and libraries of the system. */
  readonly input?: string;
  /** The only file that qemu-img can write. It must exist. */
  readonly output?: string;
}

const MAX_OUTPUT_CHARACTERS = 2 ** 20;
const MAX_REASON_CHARACTERS = 300;
const MAX_DESCRIPTORS = 256;
const NICENESS = 10;
/** The units of `ulimit -v` and `ulimit -f`. */
const ADDRESS_UNIT_BYTES = 1024;
const FILE_UNIT_BYTES = 512;

/**
 * Resolves to stdout. Settles only after the process has ended, so that it writes no file afterwards.
 * @throws SeederError SEEDER_NO_QEMU_IMG, SEEDER_IMAGE_REFUSED, SEEDER_NO_SPACE; the signal's reason
 */
export async function runQemuImg(words: readonly string[], limits: Limits, options: RunOptions): Promise<string> {
  const { signal, isNice } = options;
  const program = await findProgram();
  signal.throwIfAborted();
  const command = sandboxCommand(['/bin/sh', '-c', limitingScript(limits), program, ...words], {
    readable: limits.input === undefined ? [program] : [program, limits.input],
    writable: limits.output === undefined ? [] : [limits.output],
    environment: { LC_ALL: 'C', MALLOC_ARENA_MAX: '1' },
    niceness: isNice ? NICENESS : 0,
  });
  // The environment of the daemon can contain the password of Keystone.
  const child = spawn(process.execPath, command, { cwd: '/', env: {}, stdio: ['ignore', 'pipe', 'pipe'] });
  const kill = (): void => void child.kill('SIGKILL');
  const output = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const)
    child[name]?.setEncoding('utf8').on('data', (text: string) => {
      output[name] += text;
      if (output[name].length > MAX_OUTPUT_CHARACTERS) kill();
    });
  signal.addEventListener('abort', kill);
  const [code, endedBy] = await once(child, 'close').finally(() => signal.removeEventListener('abort', kill));
  signal.throwIfAborted();
  if (code === 0) return output.stdout;
  const detail = output.stderr.trim().slice(-MAX_REASON_CHARACTERS) || `it was ended by ${endedBy}`;
  // An image that has taken control of qemu-img can end it with any code.
  if (code === NO_SANDBOX_EXIT_CODE && limits.input === undefined) throw noSandbox(detail);
  const reason = `qemu-img ${words[0]} failed: ${detail}`;
  if (/(No space left on device|Disk quota exceeded)$/.test(reason)) throw new SeederError('SEEDER_NO_SPACE', reason);
  throw refusal(reason);
}

/** A shell sets the limits, because the launcher of the sandbox is Node, which needs more addresses than qemu-img. */
function limitingScript({ cpuSeconds, addressBytes }: Limits): string {
  return [
    'ulimit -c 0',
    `ulimit -t ${cpuSeconds}`,
    `ulimit -v ${addressBytes / ADDRESS_UNIT_BYTES}`,
    `ulimit -f ${Math.ceil(contentLimits.maxImageBytes / FILE_UNIT_BYTES)}`,
    `ulimit -n ${MAX_DESCRIPTORS}`,
    'exec "$0" "$@"',
  ].join(' && ');
}

async function findProgram(): Promise<string> {
  for (const directory of (process.env.PATH ?? '').split(delimiter)) {
    const path = join(directory, 'qemu-img');
    if (isAbsolute(path) && (await isProgram(path))) return path;
  }
  throw noQemuImg('Install qemu-utils (qemu-img)');
}

async function isProgram(path: string): Promise<boolean> {
  try {
    await access(path, constants.X_OK);
    return (await stat(path)).isFile();
  } catch {
    // A shell also goes on with the next directory after any error.
    return false;
  }
}

/** `advice` is the end of the message. */
export function noQemuImg(advice: string): SeederError {
  const problem = 'this seeder cannot run qemu-img, so it cannot make raw images from compressed ones';
  return new SeederError('SEEDER_NO_QEMU_IMG', `${problem}. ${advice}`);
}

function noSandbox(detail: string): SeederError {
  return noQemuImg(
    `Its sandbox does not start (${detail}). Use Linux 5.13 or later with "landlock" in /sys/kernel/security/lsm, ` +
      'and allow the system calls landlock_* in the service or container',
  );
}
