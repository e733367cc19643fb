import { codesOf, isCodedError, messageOf, printableData } from '@quarry/runtime';
import { Command, CommanderError } from 'commander';
import { configKeys, settingCatalog } from '../catalogs.ts';
import { allCommands, groupCommands, helpFormat } from '../cli/command-help.ts';
import { exitCodeFor, exitCodes, Interrupted } from '../cli/exit-codes.ts';
import type { Cli, CliContext, Names, Session } from '../cli/feature-cli.ts';
import { createTerminal, printableLines } from '../cli/terminal.ts';
import { redact } from '../cli/without-secrets.ts';
import type { Progress } from '../common/call-types.ts';
import { isLoggingToJournal, withPriority } from '../common/journal.ts';
import { showNames } from '../control/control-api.ts';
import type { ControlCall } from '../control/control-call.ts';
import type { ControlClient, SendCall } from '../control/control-client.ts';
import { features } from '../features/index.ts';
import { findConfig } from '../config/config-files.ts';
import { loadConfig } from '../load-config.ts';
import { version } from '../version.ts';
import { addConfigFlags, clientKeys, clientOf, configOf, flagsOf } from './flags.ts';
import { thisProcess, type HostProcess } from './host-process.ts';
import { runDaemon } from './run-daemon.ts';

/**
 * Runs a command, prints any error on one line, and returns the exit code. `extendShutdownTimeout` extends the timeout for a
 * graceful shutdown.
 */
export async function runCli(
  cliArgs: readonly string[],
  signal: AbortSignal,
  extendShutdownTimeout: (ms: number) => void,
  host: HostProcess = thisProcess(),
): Promise<number> {
  const { clock } = host;
  const terminal = (isJson = program.opts<{ json?: boolean }>().json === true) =>
    createTerminal(host, clock, { isJson });
  let exitCode: number = exitCodes.ok.code;
  const context = { clock, signal, extendShutdownTimeout, terminal: () => terminal() };
  const program: Command = createProgram(context, { host, setExitCode: (code) => void (exitCode = code) });
  try {
    await program.parseAsync(cliArgs, { from: 'user' });
    return exitCode;
  } catch (thrown) {
    if (thrown instanceof CommanderError) return thrown.exitCode === 0 ? exitCodes.ok.code : exitCodes.usage.code;
    // A connection closed by Ctrl-C fails with "reset", so report the interruption instead.
    const error: unknown = signal.aborted && !isCodedError(thrown) ? signal.reason : thrown;
    return reportError(error, terminal(), host);
  }
}

interface Invocation extends Pick<Session, 'setExitCode'> {
  readonly host: HostProcess;
}

/** Creates all commands and their help text. The man page is generated from them too. */
export function createProgram(
  context: CliContext,
  invocation: Invocation = { host: thisProcess(), setExitCode: () => {} },
): Command {
  const program = new Command('quarry');
  program
    .description(
      'A peer-to-peer image cache that reads each chunk from the local disk, then from a peer, and from Glance last.',
    )
    .version(version, '-V, --version', 'Print the version')
    .helpOption('-h, --help', 'Show this help')
    .option('--json', 'Print results and errors as JSON')
    .enablePositionalOptions()
    .showHelpAfterError('Run "quarry --help" for a list of commands, and "quarry COMMAND --help" for its options.')
    .addHelpText('after', '\nRun "quarry COMMAND --help" for options and examples.')
    .configureHelp(helpFormat)
    .configureOutput({
      writeOut: (text) => void invocation.host.out.write(text),
      writeErr: (text) => void invocation.host.err.write(text),
      outputError: (text, write) =>
        write(
          printableLines(
            redact(text)
              .trimEnd()
              .split(/\n(?=\(Did you mean)/),
          ),
        ),
    })
    .helpCommand(false)
    .exitOverride();
  const cli = createCli(program, context, invocation);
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

/** Prints an error to stderr and returns the corresponding exit code. */
export function reportError(error: unknown, { isJson }: { readonly isJson: boolean }, { err }: HostProcess): number {
  const code = codesOf(error)[0] ?? (error instanceof Interrupted ? 'INTERRUPTED' : 'INTERNAL');
  const message = messageOf(error);
  const details = isCodedError(error) ? error.details : {};
  const isInternal = exitCodeFor(error) === exitCodes.internal.code && error instanceof Error;
  const stack = isInternal ? (error.stack?.replace(message, '').split('\n') ?? []) : [];
  // The message is kept on one line, because it may quote untrusted text. Additional lines go in `details.lines`.
  const more = Array.isArray(details.lines) ? details.lines.map((line) => `  ${String(line)}`) : [];
  const text = printableLines(
    isJson
      ? [JSON.stringify({ error: { code, message, details } }, redactStrings)]
      : [`quarry: ${message} [${code}]`, ...more, ...stack].map(redact),
  );
  err.write(isLoggingToJournal() ? withPriority('error', text) : text);
  return exitCodeFor(error);
}

function redactStrings(_key: string, value: unknown): unknown {
  return typeof value === 'string' ? redact(value) : value;
}

function createCli(program: Command, context: CliContext, invocation: Invocation): Cli {
  return {
    program,
    catalog: settingCatalog,
    run(command, action, { hasNoDaemon, hasAllSettings, settings = [] } = {}) {
      const keys = hasAllSettings ? configKeys : [...clientKeys, ...settings];
      if (!hasNoDaemon) addConfigFlags(command, keys, ['node.dataDirectory', ...settings]);
      else if (settings.length > 0) addConfigFlags(command, settings, settings);
      command.action(() => action(createSession(command, context, invocation), command.opts(), command.args));
    },
  };
}

function createSession(command: Command, context: CliContext, { host, setExitCode }: Invocation): Session {
  const terminal = context.terminal();
  const usual = { signal: context.signal, onProgress: (progress: Progress) => terminal.progress(progress) };
  let client: ControlClient | undefined;
  const send: SendCall = async <Result>(call: ControlCall<Result>, args = {}, options = {}) => {
    client ??= clientOf(command);
    return await client.call(call, args, { ...usual, ...options });
  };
  return {
    ...context,
    terminal,
    hostName: host.hostName,
    setExitCode,
    send,
    async print(result, toText) {
      const known = terminal.isJson ? undefined : printableData(await send(showNames));
      const names: Names = { image: (id) => known?.images[id] ?? id, host: (peer) => known?.hosts[peer] || peer };
      terminal.result(result, (displayed) => toText(displayed, names));
    },
    config: () => configOf(command),
    configIn: (file) => loadConfig({ file: findConfig(file), flags: flagsOf(command) }),
    previewConfig: (file, draft, flags) => loadConfig({ file, draft, flags }),
    flags: () => flagsOf(command),
    runDaemon: (run) => runDaemon(run, context, host),
  };
}
