import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

export interface Child {
  readonly process: ChildProcess;
  /** The lines of standard output. Ends with the process. */
  readonly lines: AsyncIterable<string>;
  /** Resolves when the process has exited and its output has been read. */
  readonly closed: Promise<{ readonly code: number | null; readonly errors: string }>;
}

/**
 * Runs a script of this directory with the same Node and the TypeScript sources. `through` is a command that starts it,
 * with its arguments.
 */
export function startChild(file: string, args: readonly string[], through: readonly string[] = []): Child {
  const script = fileURLToPath(new URL(file, import.meta.url));
  const [command = process.execPath, ...rest] = [...through, process.execPath, '--conditions=source', script, ...args];
  const child = spawn(command, rest, { stdio: ['pipe', 'pipe', 'pipe'] });
  let errors = '';
  child.stderr.on('data', (data: Buffer) => (errors += data.toString()));
  const closed = new Promise<{ code: number | null; errors: string }>((resolve, reject) => {
    child.on('error', reject);
    child.on('close', (code) => resolve({ code, errors }));
  });
  closed.catch(() => {}); // a test may read only the lines
  return { process: child, lines: createInterface({ input: child.stdout }), closed };
}
