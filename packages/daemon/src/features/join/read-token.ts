import { createReadStream, existsSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { errorCode, messageOf, readTextStream } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import { parseJoinToken } from '../../cluster/open-network.ts';
import type { JoinToken } from '../../cluster/open-network.ts';

/** Reads the join token from a file, the argument, the environment or a prompt, in that order of preference. */
export async function readToken(
  tokenArgument: string | undefined,
  file: string | undefined,
  signal: AbortSignal,
): Promise<JoinToken> {
  const input = await readInput(tokenArgument, file, signal);
  // In the redirected output of `quarry join --show`, the token follows the command, and under `npm run` also a banner.
  return parseJoinToken(input.replace(/^.*^\s*quarry join /ms, ''));
}

async function readInput(
  tokenArgument: string | undefined,
  file: string | undefined,
  signal: AbortSignal,
): Promise<string> {
  const isStdin = file === '-' || file === '/dev/stdin';
  if (isStdin && process.stdin.isTTY) return await prompt(signal);
  if (file !== undefined)
    return await readTextStream(isStdin ? process.stdin : createReadStream(file)).catch((cause: unknown) => {
      const code = errorCode(cause);
      const why = code
        ? ` (${code}). Check the path, or create the file with "quarry join --show > FILE" on a seeder`
        : `: ${messageOf(cause)}`;
      throw new CliError('CLI_BAD_ARGUMENT', `cannot read --token-file ${file}${why}`, { cause });
    });
  if (tokenArgument !== undefined && existsSync(tokenArgument))
    throw new CliError('CLI_BAD_ARGUMENT', `${tokenArgument} is a file. To read the token from it, use --token-file`);
  const token = tokenArgument ?? process.env.QUARRY_JOIN_TOKEN;
  if (token !== undefined) return token;
  if (!process.stdin.isTTY) throw noToken();
  return await prompt(signal);
}

/** Reads a line from the terminal without displaying it. */
async function prompt(signal: AbortSignal): Promise<string> {
  // In terminal mode, readline turns off the terminal's echo and echoes to its output instead, of which it has none.
  using lines = createInterface({ input: process.stdin, terminal: true, signal });
  // The terminal no longer turns Ctrl-C into a signal, and readline pauses its input after Ctrl-Z.
  lines.on('SIGINT', () => process.kill(process.pid, 'SIGINT'));
  lines.on('SIGCONT', () => lines.resume());
  process.stderr.write('Paste the token printed by "quarry join --show" on the seeder (input is hidden): ');
  try {
    // Stopping at a blank line that was copied along with the token would leave the token to the shell and its history.
    for await (const line of lines) if (line.trim() !== '') return line;
  } finally {
    process.stderr.write('\n');
  }
  signal.throwIfAborted();
  throw noToken();
}

function noToken(): CliError {
  return new CliError(
    'CLI_BAD_ARGUMENT',
    'no join token was given. Run "quarry join --show" on a seeder, and pass the token with --token-file',
  );
}
