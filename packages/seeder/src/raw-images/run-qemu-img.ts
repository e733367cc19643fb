/** Runs qemu-img in a sandbox with resource limits, because a malicious image could compromise it. */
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
  /** Whether to run the process at a lower CPU priority. */
  readonly isNice: boolean;
}

/** Resource limits and file access for one qemu-img run. Paths are absolute. */
export interface Limits {
  readonly cpuSeconds: number;
  readonly addressBytes: number;
  /** The only file that qemu-img can read, apart from system programs and libraries. */
  readonly input?: string;
  /** The only file that qemu-img can write. It must already exist. */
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
 * Resolves to qemu-img's stdout. Settles only after the process has exited, so it cannot write to any file afterward.
 * @throws SeederError SEEDER_NO_QEMU_IMG, SEEDER_IMAGE_REFUSED, SEEDER_NO_SPACE; the signal's reason
 */
export async function runQemuImg(args: readonly string[], limits: Limits, options: RunOptions): Promise<string> {
  const { signal, isNice } = options;
  const program = await findProgram();
  signal.throwIfAborted();
  const command = sandboxCommand(['/bin/sh', '-c', limitingScript(limits), program, ...args], {
    readable: limits.input === undefined ? [program] : [program, limits.input],
    writable: limits.output === undefined ? [] : [limits.output],
    environment: { LC_ALL: 'C', MALLOC_ARENA_MAX: '1' },
    niceness: isNice ? NICENESS : 0,
  });
  // Pass an empty environment, because the daemon's can contain the Keystone password.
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
  const detail = output.stderr.trim().slice(-MAX_REASON_CHARACTERS) || `terminated by ${endedBy}`;
  // A compromised qemu-img can exit with any code, so trust this exit code only if there was no input image.
  if (code === NO_SANDBOX_EXIT_CODE && limits.input === undefined) throw noSandbox(detail);
  const reason = `qemu-img ${args[0]} failed`;
  if (/(No space left on device|Disk quota exceeded)$/.test(detail))
    throw new SeederError('SEEDER_NO_SPACE', `${reason}: ${detail}`);
  throw refusal(reason, detail);
}

/**
 * The limits are set by a shell inside the sandbox, because the sandbox launcher is Node.js, which needs more address
 * space than qemu-img.
 */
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
    // Like a shell, continue with the next PATH directory after any error.
    return false;
  }
}

/** `advice` is appended to the error message. */
export function noQemuImg(advice: string): SeederError {
  const problem = 'this host cannot run qemu-img, so it cannot convert compressed images to raw';
  return new SeederError('SEEDER_NO_QEMU_IMG', `${problem}. ${advice}`);
}

function noSandbox(detail: string): SeederError {
  return noQemuImg(
    `The qemu-img sandbox failed to start (${detail}). Use Linux 5.13 or later with "landlock" in ` +
      '/sys/kernel/security/lsm, and allow the landlock_* system calls in the service or container',
  );
}
