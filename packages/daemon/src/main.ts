#!/usr/bin/env node
/** The `quarry` command. Ctrl-C or SIGTERM begins a clean stop. A second one ends the process at once. */
import { systemClock } from '@quarry/runtime';
import { exitCodes } from './cli/exit-codes.ts';
import { createCleanStop, runCli } from './commands/run-cli.ts';

const STOP_SIGNALS = ['SIGINT', 'SIGTERM'] as const;

// Every user can read the arguments of a process. A new title overwrites them.
const words = process.argv.slice(2);
const displayed = words.map((word) => word.replace(/qjoin\d_\S+|(?<=:\/\/).*(?=@)/gs, '*'));
if (displayed.join() !== words.join()) process.title = ['quarry', ...displayed].join(' ');

const stop = createCleanStop(systemClock, () => {
  // `exit` waits for file operations that hang. Without listeners, another signal kills the process then.
  for (const name of STOP_SIGNALS) process.removeAllListeners(name);
  process.stderr.write('quarry: stopped before everything was closed\n');
  process.exit(exitCodes.interrupted.code);
});
for (const name of STOP_SIGNALS) process.on(name, () => stop.stop(name));

/**
 * A reader that leaves (`quarry images | head`) is no error. A command that needs its reader has set another exit code.
 */
function exitAfterOutput(error?: NodeJS.ErrnoException | null): never {
  if (!error || error.code === 'EPIPE') process.exit();
  process.stderr.write(`quarry: cannot write the output: ${error.message}\n`);
  process.exit(exitCodes.internal.code);
}
process.stdout.on('error', exitAfterOutput);

process.exitCode = await runCli(words, stop.signal, (ms) => stop.allow(ms));
// The process waits until the reader has all output, but not for open handles or for the time limit of the stop.
process.stdout.write('', exitAfterOutput);
