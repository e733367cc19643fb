#!/usr/bin/env node
/**
 * Entry point of the `quarry` command. Ctrl-C or SIGTERM starts a graceful shutdown, and a second signal exits
 * immediately.
 */
import { systemClock } from '@quarry/runtime';
import { exitCodes } from './cli/exit-codes.ts';
import { checkOutput, prepareStandardStreams, waitForWrites } from './cli/standard-streams.ts';
import { createCleanStop } from './program/clean-stop.ts';
import { thisProcess } from './program/host-process.ts';
import { reportError, runCli } from './program/run-cli.ts';

const STOP_SIGNALS = ['SIGINT', 'SIGTERM'] as const;

// Any user can read a process's arguments, so mask the secrets in them by overwriting the process title.
const cliArgs = process.argv.slice(2);
const displayed = cliArgs.map((arg) => arg.replace(/qjoin\d_\S+|(?<=:\/\/).*(?=@)/gs, '*'));
if (displayed.join() !== cliArgs.join()) process.title = ['quarry', ...displayed].join(' ');

const stop = createCleanStop(systemClock, () => {
  // `exit` blocks on hung file operations. Remove the listeners, so that another signal can still kill the process.
  for (const name of STOP_SIGNALS) process.removeAllListeners(name);
  process.stderr.write('quarry: exited before shutdown was complete\n');
  process.exit(exitCodes.interrupted.code);
});
for (const name of STOP_SIGNALS) process.on(name, () => stop.stop(name));

prepareStandardStreams();
process.exitCode = await runCli(cliArgs, stop.signal, (ms) => stop.allow(ms));
try {
  await checkOutput();
} catch (error) {
  process.exitCode = reportError(error, { isJson: cliArgs.includes('--json') }, thisProcess());
}
await waitForWrites(process.stderr);
// Exit explicitly instead of waiting for open handles or the shutdown timer.
process.exit();
