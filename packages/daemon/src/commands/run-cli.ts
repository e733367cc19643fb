import { isCodedError, systemClock } from '@quarry/runtime';
import { Command, CommanderError } from 'commander';
import { allCommands, groupCommands, helpFormat } from '../cli/command-help.ts';
import { exitCodeFor, exitCodes, Interrupted } from '../cli/exit-codes.ts';
import type { CliContext } from '../cli/feature-cli.ts';
import { createTerminal } from '../cli/terminal.ts';
import { codesOf, messageOf } from '../daemon-error.ts';
import { features } from '../features/index.ts';
import { version } from '../version.ts';
import { addAudit } from './audit.ts';
import { addBan } from './ban.ts';
import { addRemoteFlags } from './client-of.ts';
import { addCompletion } from './completion.ts';
import { addConfig, addKey } from './config.ts';
import { createCli } from './create-cli.ts';
import { addNode, addSeed } from './daemons.ts';
import { addDrain, addPause } from './drain.ts';
import { addExplain } from './explain.ts';
import { addFetch } from './fetch.ts';
import { addLimits } from './limits.ts';
import { addScan } from './scan.ts';
import { addStatus } from './status.ts';
import { addGc, addImages, addPurge } from './store.ts';
import { addConsole, addToken } from './token.ts';

/**
 * Runs a command, prints errors in one line, and returns the exit code. `stopLater` allows a clean stop to take longer.
 */
export async function runCli(
  words: readonly string[],
  signal: AbortSignal,
  stopLater: (ms: number) => void,
): Promise<number> {
  const terminal = (isJson = program.opts<{ json?: boolean }>().json === true) =>
    createTerminal({ out: process.stdout, err: process.stderr }, systemClock, { isJson });
  const program: Command = createProgram({ clock: systemClock, signal, stopLater, terminal: () => terminal() });
  try {
    await program.parseAsync(words, { from: 'user' });
    return typeof process.exitCode === 'number' ? process.exitCode : exitCodes.ok.code;
  } catch (thrown) {
    if (thrown instanceof CommanderError) return thrown.exitCode === 0 ? exitCodes.ok.code : exitCodes.usage.code;
    // a connection that ended because of Ctrl-C says "reset": the user must see the reason instead
    const error: unknown = signal.aborted && !isCodedError(thrown) ? signal.reason : thrown;
    report(error, terminal().isJson);
    return exitCodeFor(error);
  }
}

/** Creates all commands with their help. The manual page is made from them, too. */
export function createProgram(context: CliContext): Command {
  const program = new Command('quarry');
  program
    .description(
      'Moves disk images into compute hosts: each chunk from this host’s disk, else from a peer, and from Glance last.',
    )
    .version(version, '-V, --version', 'Print the version')
    .helpOption('-h, --help', 'Show this help')
    .option('--json', 'Print results and errors as JSON')
    .enablePositionalOptions()
    .showHelpAfterError('Run "quarry --help" for a list of commands, and "quarry COMMAND --help" for its options.')
    .addHelpText('after', '\nRun "quarry COMMAND --help" for options and examples.')
    .configureHelp(helpFormat)
    .helpCommand(false)
    .exitOverride();
  addRemoteFlags(program);
  const cli = createCli(program, context);
  for (const add of [
    addSeed,
    addNode,
    addFetch,
    addStatus,
    addExplain,
    addImages,
    addGc,
    addPurge,
    addLimits,
    addConsole,
    addScan,
    addPause,
    addDrain,
    addBan,
    addAudit,
    addToken,
    addKey,
    addCompletion,
    addConfig,
  ])
    add(cli, context);
  for (const feature of features) feature.addCommands?.(cli);
  groupCommands(program);
  for (const command of allCommands(program)) {
    if (command !== program && !command.options.some((option) => option.long === '--json')) {
      command.option('--json', 'Print the result as JSON').hook('preAction', () => {
        if (command.opts<{ json?: boolean }>().json) program.setOptionValue('json', true);
      });
    }
    command.exitOverride();
  }
  return program;
}

function report(error: unknown, isJson: boolean): void {
  const code = codesOf(error)[0] ?? (error instanceof Interrupted ? 'INTERRUPTED' : 'INTERNAL');
  const message = messageOf(error);
  if (isJson) {
    const details = isCodedError(error) ? error.details : {};
    process.stderr.write(`${JSON.stringify({ error: { code, message, details } })}\n`);
    return;
  }
  process.stderr.write(`quarry: ${message.replace(/(?=\n)|$/, ` [${code}]`)}\n`);
  if (exitCodeFor(error) === exitCodes.internal.code && error instanceof Error)
    process.stderr.write(`${error.stack}\n`);
}
