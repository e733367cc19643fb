import { createInterface } from 'node:readline/promises';
import type { Readable, Writable } from 'node:stream';
import { counted, formatBytes, printableData } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { Command } from 'commander';
import type { AffectedImages } from '../common/call-types.ts';
import { exitCodes } from './exit-codes.ts';
import type { Session } from './feature-cli.ts';

export interface ConfirmFlags {
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

/** Adds the `--dry-run` and `--yes` options used by `confirm`. */
export function addConfirmFlags(command: Command): Command {
  return command
    .option('--dry-run', 'Show what would change without changing anything')
    .option('-y, --yes', 'Do not prompt for confirmation');
}

/**
 * Returns whether the command should proceed. On a terminal, lists the affected images and prompts for confirmation.
 * Without a terminal there is no prompt, so that scripts work. With `--dry-run`, lists the images and returns false.
 */
export async function confirm(
  session: Session,
  flags: ConfirmFlags,
  preview: () => Promise<AffectedImages>,
  toText: (list: string) => string,
): Promise<boolean> {
  if (!flags.dryRun && !isInteractive(session, flags)) return true;
  const affected = await preview();
  const text = toText(affectedText(printableData(affected)));
  if (!flags.dryRun) return await promptToContinue(session, text);
  session.terminal.result(affected, () => text);
  return false;
}

/** Whether the command should prompt: it runs on a terminal, without `--yes` or `--json`. */
export function isInteractive({ terminal }: Session, { yes }: ConfirmFlags): boolean {
  return !yes && !terminal.isJson && process.stdin.isTTY && process.stderr.isTTY;
}

/** Prints `text` and prompts for confirmation. End of input counts as "no", and declining sets the exit code. */
export async function promptToContinue({ terminal, signal, setExitCode }: Session, text: string): Promise<boolean> {
  terminal.note(...text.split('\n'));
  if (await promptYesNo('Continue? [y/N] ', { input: process.stdin, output: process.stderr, signal })) return true;
  terminal.note(
    process.stdin.isTTY ? 'Nothing was changed.' : 'Nothing was changed. To confirm from a script, add --yes.',
  );
  setExitCode(exitCodes.interrupted.code);
  return false;
}

export async function promptYesNo(
  question: string,
  { input, output, signal }: AbortOptions & { readonly input: Readable; readonly output: Writable },
): Promise<boolean> {
  const lines = createInterface({ input, output });
  const closed = new Promise<string>((resolve) => lines.once('close', () => resolve('')));
  try {
    return /^y(es)?$/i.test((await Promise.race([lines.question(question, signal ? { signal } : {}), closed])).trim());
  } finally {
    lines.close();
  }
}

const MAX_LINES = 20;

/** Formats a summary such as `2 images, 1.2 GiB`, followed by one line per image. */
function affectedText({ images, bytes }: AffectedImages): string {
  const lines = images.slice(0, MAX_LINES).map(({ name, bytes: own }) => `  ${name}  ${formatBytes(own)}`);
  const more = images.length - lines.length;
  if (images.length === 0) return 'no images';
  return [
    `${counted(images.length, 'image')}, ${formatBytes(bytes)}`,
    ...lines,
    ...(more > 0 ? [`  and ${more} more`] : []),
  ].join('\n');
}
