/**
 * What the `<dest>` of `quarry fetch` means. The image never shares a file with the messages of the command. The path
 * is never normalised: `node:path` would take `link/..` for another directory.
 */
import { constants, fstatSync, lstatSync, readdirSync, statSync } from 'node:fs';
import type { BigIntStats } from 'node:fs';
import { basename } from 'node:path';
import { followDestination, statDestination } from '@quarry/image';
import { CliError } from '../cli/cli-error.ts';

type StandardStream = typeof process.stdout | typeof process.stderr;

/** Node.js puts it into an argument in the place of bytes that are not UTF-8. */
const REPLACEMENT_CHARACTER = '\uFFFD';

/**
 * Resolves to `-` for standard output, which has more names, such as /dev/stdout. Otherwise it resolves to a path. In a
 * directory, the file gets the name of the image.
 * @throws CliError CLI_BAD_ARGUMENT; ImageError IMAGE_DESTINATION_UNUSABLE
 */
export async function resolveDestination(dest: string, image: string): Promise<string> {
  if (dest === '-') return standardOutput();
  if (dest === '') throw new CliError('CLI_BAD_ARGUMENT', 'the destination is empty: name a file, or use -');
  if (dest.includes(REPLACEMENT_CHARACTER))
    throw new CliError('CLI_BAD_ARGUMENT', `the path ${dest} is not valid UTF-8: use - and redirect standard output`);
  const found = await statDestination(dest);
  const isDirectory = found?.isDirectory() ?? dest.endsWith('/');
  if (!isDirectory) return await resolveFile(dest, found);
  const path = `${dest.replace(/\/+$/, '')}/${basename(image)}`;
  return await resolveFile(path, await statDestination(path));
}

async function resolveFile(path: string, found: BigIntStats | undefined): Promise<string> {
  if (!found) return path;
  if (await endsInProcLink(path)) {
    if (isSameFile(found, statusOf(process.stdout))) return standardOutput();
    refuseDescriptor(path, found);
  }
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

/** True for descriptors, such as /dev/fd/3 and /dev/stdout. `followDestination` follows all links but those of /proc. */
async function endsInProcLink(path: string): Promise<boolean> {
  const { stats } = await followDestination(path);
  return stats.isSymbolicLink();
}

/**
 * Accepts only a pipe to another process, as the shell makes one for `>(command)`. A file would be replaced behind its
 * descriptor. A pipe that this process reads is standard input, or belongs to Node.js.
 */
function refuseDescriptor(path: string, found: BigIntStats): void {
  if (found.isFIFO() && !isReadByThisProcess(found)) return;
  throw new CliError('CLI_BAD_ARGUMENT', `${path} is no pipe to another program: use - and redirect standard output`);
}

function isReadByThisProcess(pipe: BigIntStats): boolean {
  const options = { bigint: true, throwIfNoEntry: false } as const;
  return readdirSync('/proc/self/fd').some((descriptor) => {
    const path = `/proc/self/fd/${descriptor}`;
    const found = statSync(path, options);
    if (!found || !isSameFile(found, pipe)) return false;
    // The mode of the link shows how the descriptor was opened (proc(5)).
    return (lstatSync(path).mode & constants.S_IRUSR) !== 0;
  });
}

function refuseSharing(name: string, found: BigIntStats, messages: StandardStream): void {
  if (!isSameFile(found, statusOf(messages))) return;
  // A device such as /dev/null keeps nothing that a message could damage.
  if (found.isCharacterDevice() && !messages.isTTY) return;
  const stream = messages === process.stdout ? 'standard output' : 'standard error';
  throw new CliError('CLI_BAD_ARGUMENT', `${name} would get both the image and messages: redirect ${stream} elsewhere`);
}

function statusOf(stream: StandardStream): BigIntStats {
  return fstatSync(stream.fd, { bigint: true });
}

function isSameFile(one: BigIntStats, other: BigIntStats): boolean {
  if (one.isBlockDevice() && other.isBlockDevice()) return one.rdev === other.rdev;
  return one.dev === other.dev && one.ino === other.ino;
}
