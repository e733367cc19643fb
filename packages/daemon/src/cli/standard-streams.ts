/**
 * Error handling for standard output and standard error. A command either delivers all of its output or fails with an
 * explanation. A failed write does not abort the command, because that would leave its work half done.
 */
import { fchmodSync, fstatSync, writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import type { Writable } from 'node:stream';
import { codesOf, messageOf } from '@quarry/runtime';
import { CliError } from './cli-error.ts';

const failure = new AbortController();
let isOutputChecked = true;

/** Aborts when a write to standard output fails, with the write error as the reason. */
export const outputFailed: AbortSignal = failure.signal;

/** Installs the stream error handlers. Must be called once, before the first write. */
export function prepareStandardStreams(): void {
  process.stdout.on('error', (error) => failure.abort(error));
  // There is nowhere to report a failure of standard error, and the exit code still conveys the result.
  process.stderr.on('error', () => {});
  for (const stream of [process.stdout, process.stderr]) patchFileStream(stream);
}

/**
 * Node.js uses a `Socket` for terminals and pipes. Its other stream types ignore short writes to a file and discard all
 * output to a block device. Replacing `_write` fixes both problems for every caller, including libraries.
 */
function patchFileStream(stream: Writable & { readonly fd: number }): void {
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

/** Call this before printing a secret. If standard output is redirected to a file, makes that file private. */
export function makeOutputPrivate(): void {
  const output = fstatSync(process.stdout.fd);
  if (!output.isFile()) return;
  try {
    fchmodSync(process.stdout.fd, output.mode & 0o700);
  } catch {
    // Another user owns the file, or its file system has no modes. That is no reason to withhold the output.
  }
}

/** Disables `checkOutput`. Used by daemons, whose output is only a log, and by commands that check their own writes. */
export function skipOutputCheck(): void {
  isOutputChecked = false;
}

/**
 * Waits until standard output is flushed. A reader that has closed the pipe (`quarry images | head`) is not an error.
 * @throws CliError CLI_OUTPUT_LOST
 */
export async function checkOutput(): Promise<void> {
  if (!isOutputChecked) return;
  await waitForWrites(process.stdout);
  const cause: unknown = outputFailed.reason;
  if (!outputFailed.aborted || codesOf(cause).includes('EPIPE')) return;
  throw new CliError('CLI_OUTPUT_LOST', `cannot write to standard output: ${messageOf(cause)}`, { cause });
}

/** Resolves when all earlier writes have completed or failed. */
export function waitForWrites(stream: Writable): Promise<void> {
  return new Promise((resolve) => stream.write('', () => resolve()));
}
