/**
 * The standard output and error of this process. A command delivers all its output, or fails and says why. A failed
 * write does not end the command, because its work would be left half done.
 */
import { writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import type { Writable } from 'node:stream';
import { codesOf, messageOf } from '@quarry/runtime';
import { CliError } from './cli-error.ts';

const failure = new AbortController();
let isOutputChecked = true;

/** Aborts when a write to standard output fails. Its reason is the error of that write. */
export const outputFailed: AbortSignal = failure.signal;

/** Call it once, before the first write. */
export function prepareStandardStreams(): void {
  process.stdout.on('error', (error) => failure.abort(error));
  // Nothing can report an error of this stream, and the exit code still gives the result.
  process.stderr.on('error', () => {});
  for (const stream of [process.stdout, process.stderr]) repairFileStream(stream);
}

/**
 * Node.js uses `Socket` for terminals and pipes. Its other streams ignore a short write to a file, and drop all output
 * to a block device. Replacing their `_write` repairs that for all writers, also for those in libraries.
 */
function repairFileStream(stream: Writable & { readonly fd: number }): void {
  if (stream instanceof Socket) return;
  stream._write = (bytes: Buffer, _encoding, done) => {
    try {
      writeFileSync(stream.fd, bytes);
    } catch (error) {
      return done(error as Error);
    }
    done();
  };
}

/** Turns `checkOutput` off: for a daemon, whose output is only a log, or a command that checks its own writes. */
export function skipOutputCheck(): void {
  isOutputChecked = false;
}

/**
 * Waits until all standard output is written. A reader that has left (`quarry images | head`) is no error.
 * @throws CliError CLI_OUTPUT_LOST
 */
export async function checkOutput(): Promise<void> {
  if (!isOutputChecked) return;
  await waitForWrites(process.stdout);
  const cause: unknown = outputFailed.reason;
  if (!outputFailed.aborted || codesOf(cause).includes('EPIPE')) return;
  throw new CliError('CLI_OUTPUT_LOST', `cannot write the output: ${messageOf(cause)}`, { cause });
}

/** Resolves when all earlier writes have ended, with or without an error. */
export function waitForWrites(stream: Writable): Promise<void> {
  return new Promise((resolve) => stream.write('', () => resolve()));
}
