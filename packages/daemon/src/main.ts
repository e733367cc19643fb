#!/usr/bin/env node
/** The `quarry` command. Ctrl-C or SIGTERM begins a clean stop. A second one ends the process at once. */
import { systemClock } from '@quarry/runtime';
import { exitCodes } from './cli/exit-codes.ts';
import { checkOutput, prepareStandardStreams, waitForWrites } from './cli/standard-streams.ts';
import { createCleanStop } from './program/clean-stop.ts';
import { reportError, runCli } from './program/run-cli.ts';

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

prepareStandardStreams();
process.exitCode = await runCli(words, stop.signal, (ms) => stop.allow(ms));
try {
  await checkOutput();
} catch (error) {
  process.exitCode = reportError(error, { isJson: words.includes('--json') });
}
await waitForWrites(process.stderr);
// The process does not wait for open handles, or for the time limit of the stop.
process.exit();
