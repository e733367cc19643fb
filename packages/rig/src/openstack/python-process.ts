import { spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';

/**
 * A Python program that answers JSON lines on descriptor 3. It keeps this process alive only while a call is unanswered, and the kernel
 * kills it when this process exits.
 */
export interface PythonProcess {
  /** @throws PythonError if the program answers with an error */
  call(request: object): Promise<unknown>;
  kill(): Promise<void>;
}

/** An exception raised by OpenStack's code, with its Python class name and message. */
export class PythonError extends Error {
  readonly exception: string;
  constructor(exception: string, message: string) {
    super(`${exception}: ${message}`);
    this.exception = exception;
  }
}

interface Reply {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: { readonly class: string; readonly message: string };
}

export function startPythonProcess(command: readonly string[], env: Readonly<Record<string, string>>): PythonProcess {
  const child = spawn('/usr/bin/setpriv', ['--pdeathsig', 'KILL', ...command], {
    env,
    cwd: '/',
    stdio: ['ignore', 'ignore', 'pipe', 'pipe'],
  });
  const [stderr, channel] = child.stdio.slice(2) as [Socket, Socket];
  const waiting = new Map<number, PromiseWithResolvers<unknown>>();
  const handles = [child, stderr, channel];
  const keepAlive = (isNeeded: boolean): void => handles.forEach((each) => (isNeeded ? each.ref() : each.unref()));
  keepAlive(false);
  let stderrTail = '';
  stderr.on('data', (text: Buffer) => (stderrTail = (stderrTail + text.toString()).slice(-4000)));
  const exited = Promise.withResolvers<Error>();
  child.once('error', exited.resolve);
  child.once('close', () => exited.resolve(new Error(`${command.join(' ')} exited: ${stderrTail}`)));
  const replies = createInterface({ input: channel });
  replies.on('error', () => {}); // the process has exited, which the 'close' handler reports
  replies.on('line', (line) => {
    const { id, result, error } = JSON.parse(line) as Reply;
    if (error) waiting.get(id)?.reject(new PythonError(error.class, error.message));
    else waiting.get(id)?.resolve(result);
  });
  let lastId = 0;
  return {
    async call(request) {
      const id = ++lastId;
      const reply = Promise.withResolvers<unknown>();
      waiting.set(id, reply);
      void exited.promise.then(reply.reject);
      keepAlive(true);
      channel.write(`${JSON.stringify({ id, ...request })}\n`);
      try {
        return await reply.promise;
      } finally {
        waiting.delete(id);
        keepAlive(waiting.size > 0);
      }
    },
    async kill() {
      keepAlive(true);
      child.kill('SIGKILL');
      await exited.promise;
    },
  };
}
