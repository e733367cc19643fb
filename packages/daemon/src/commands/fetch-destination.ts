/** What the `<dest>` of `quarry fetch` means. The image never shares a file with the messages of the command. */
import { fstatSync } from 'node:fs';
import type { BigIntStats } from 'node:fs';
import { resolve } from 'node:path';
import { statDestination } from '@quarry/image';
import { CliError } from '../cli/cli-error.ts';

/** A path that names an open descriptor. Any other path names a file. */
const DESCRIPTOR_PATH = /^\/(dev\/stdout|(dev|proc\/[^/]+)\/fd\/\d+)$/;

/**
 * Resolves to `-` for standard output, which has more names, such as /dev/stdout. Otherwise it resolves to an absolute
 * path. In a directory, the file gets the name of the image.
 * @throws CliError CLI_BAD_ARGUMENT; ImageError IMAGE_DESTINATION_UNUSABLE
 */
export async function resolveDestination(dest: string, image: string): Promise<string> {
  if (dest === '-') return standardOutput();
  const path = resolve(dest);
  const found = await statDestination(path);
  const isDirectory = found?.isDirectory() ?? dest.endsWith('/');
  if (!isDirectory) return resolveFile(path, found);
  const file = resolve(path, image.slice(image.lastIndexOf('/') + 1));
  return resolveFile(file, await statDestination(file));
}

function resolveFile(path: string, found: BigIntStats | undefined): string {
  if (!found) return path;
  if (DESCRIPTOR_PATH.test(path) && isSameFile(found, statusOf(process.stdout))) return standardOutput();
  refuseSharing(path, found, process.stdout);
  refuseSharing(path, found, process.stderr);
  return path;
}

function standardOutput(): '-' {
  if (process.stdout.isTTY)
    throw new CliError('CLI_BAD_ARGUMENT', 'standard output is a terminal: redirect it to a file or a pipe');
  refuseSharing('standard output', statusOf(process.stdout), process.stderr);
  return '-';
}

type StandardStream = typeof process.stdout | typeof process.stderr;

function refuseSharing(name: string, found: BigIntStats, messages: StandardStream): void {
  // A device such as /dev/null keeps nothing that a message could damage.
  const keepsNothing = found.isCharacterDevice() && !messages.isTTY;
  if (keepsNothing || !isSameFile(found, statusOf(messages))) return;
  const stream = messages === process.stdout ? 'standard output' : 'standard error';
  throw new CliError('CLI_BAD_ARGUMENT', `${name} would get both the image and messages: redirect ${stream} elsewhere`);
}

function statusOf(stream: StandardStream): BigIntStats {
  return fstatSync(stream.fd, { bigint: true });
}

function isSameFile(one: BigIntStats, other: BigIntStats): boolean {
  return one.dev === other.dev && one.ino === other.ino;
}
