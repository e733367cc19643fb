/** The standard output and error of this process. A command delivers all its output, or fails and says why. */
import { writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import type { Writable } from 'node:stream';
import { messageOf } from '@quarry/runtime';
import { CliError } from './cli-error.ts';

/** Call it once, before the first write. */
export function prepareStandardStreams(): void {
  // Nothing can report an error of this stream, and the exit code still gives the result.
  process.stderr.on('error', () => {});
  // Terminals and pipes are sockets. Node.js ignores a short write to a file, and drops all output to a block device.
  if (!(process.stdout instanceof Socket)) (process.stdout as Writable)._write = writeAllOutput;
}

function writeAllOutput(bytes: Buffer, _encoding: string, done: (error?: Error) => void): void {
  try {
    writeFileSync(process.stdout.fd, bytes);
  } catch (error) {
    return done(error as Error);
  }
  done();
}

/**
 * Resolves when the command has ended and its output is written, or when the reader leaves (`quarry images | head`).
 * @throws CliError CLI_OUTPUT_LOST as soon as a write fails, also while the command runs
 */
export async function waitForOutput(command: Promise<void>): Promise<void> {
  const failed = new Promise<Error>((resolve) => process.stdout.on('error', resolve));
  const cause = await Promise.race([failed, command.then(() => flush(process.stdout))]);
  if (!cause || (cause as NodeJS.ErrnoException).code === 'EPIPE') return;
  throw new CliError('CLI_OUTPUT_LOST', `cannot write the output: ${messageOf(cause)}`, { cause });
}

/** Waits for all earlier writes. Resolves to their error, if there is one. */
export function flush(stream: Writable): Promise<Error | null | undefined> {
  return new Promise((resolve) => stream.write('', resolve));
}
