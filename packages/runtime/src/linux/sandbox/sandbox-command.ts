/**
 * Runs an untrusted program, with Landlock restricting its file access and seccomp restricting its system calls.
 * Neither requires privileges or namespaces, so the sandbox also works in a hardened service or a container.
 */
import { fileURLToPath } from 'node:url';

/** All paths must be absolute. The program can also read and execute the system's binaries and libraries. */
export interface Sandbox {
  /** Files that the program can read and execute. A directory includes everything below it. */
  readonly readable: readonly string[];
  /** Existing files that the program can read and write. The program cannot create files. */
  readonly writable: readonly string[];
  /** The program's complete environment. */
  readonly environment: Readonly<Record<string, string>>;
  /** Added to the caller's nice value. */
  readonly niceness: number;
  /**
   * Lets a Node.js program call `shareBlocks`, `listExtents` and `isOpenForWriting`. None of these can change file
   * contents.
   */
  readonly mayShareBlocks?: boolean;
}

/** The launcher's only argument, passed as JSON. */
export interface Launch extends Sandbox {
  readonly command: readonly string[];
  readonly parentPid: number;
}

/** The launcher's exit code if it could not start the program. The reason is written to stderr. */
export const NO_SANDBOX_EXIT_CODE = 125;

/** The launcher is TypeScript when running from source, and JavaScript in a build or bundle. */
const LAUNCHER = new URL(`./sandbox-launcher.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);

/**
 * Returns the arguments to pass to `process.execPath` to run `command` in a sandbox. `command` must start with an
 * absolute path. The program replaces the process that the caller spawns, cannot spawn other processes, and inherits
 * only stdin, stdout and stderr. The caller is responsible for limiting its run time, memory and output.
 */
export function sandboxCommand(command: readonly string[], sandbox: Sandbox): readonly string[] {
  const launch: Launch = { ...sandbox, command, parentPid: process.pid };
  return [fileURLToPath(LAUNCHER), JSON.stringify(launch)];
}
