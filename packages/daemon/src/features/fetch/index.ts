/** `quarry fetch`: the daemon downloads an image, and the CLI writes it with the invoking user's permissions. */
import { fstatSync } from 'node:fs';
import { CodedError, codesOf, formatBytes, formatDuration, isCodedError, printableData } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { skipOutputCheck } from '../../cli/standard-streams.ts';
import { createControlClient } from '../../control/control-client.ts';
import type { Feature } from '../../node/node.ts';
import type { FetchToFileReport } from './fetch-image.ts';

interface FetchFlags {
  readonly overwrite?: boolean;
  readonly checkHash?: boolean;
  readonly expectHash?: string;
}

export const fetchToFile: Feature = {
  name: 'fetch',
  addCommands,
  async open(node) {
    const { connectFetch } = await import('./connect-fetch.ts');
    connectFetch(node);
  },
};

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('fetch')
    .argument('<image>', 'Image name, ID or ID prefix')
    .argument('<dest>', 'Regular file to write, or - for standard output')
    .description('Download an image to a file or to standard output')
    .option('--overwrite', 'Replace the destination if it exists')
    .option('--check-hash', "Also verify the whole image's hash (chunks are always verified)")
    .option('--expect-hash <algorithm:hex>', 'Fail unless the image has this hash, such as sha512:…')
    .addHelpText(
      'after',
      examples('quarry fetch debian-12 disk.img', 'quarry fetch 6f1c2a4e - | dd of=/dev/vdb bs=4M conv=fsync'),
    );
  cli.run(command, async ({ terminal, signal, config }, flags: FetchFlags, [image = '', destination = '']) => {
    const { overwrite, checkHash, expectHash } = flags;
    const client = createControlClient(config().control.socket);
    refuseBadDestination(destination);
    const { fetchImage } = await import('./fetch-image.ts');
    const isStandardOutput = destination === '-';
    if (isStandardOutput) skipOutputCheck();
    const report = await fetchImage(
      client,
      { image, destination, overwrite, checkHash, expectedHash: expectHash },
      { signal, onProgress: (progress) => terminal.progress(progress) },
    ).catch(suggestListing);
    if (report.nameConflicts !== undefined)
      terminal.note(
        `Warning: ${report.nameConflicts + 1} seeders have different images named ${image}. The most recent one was used. Rename one of them, or use --expect-hash`,
      );
    if (!isStandardOutput) return terminal.result(report, fetchSummary);
    terminal.note(...fetchSummary(printableData(report)).split('\n'));
  });
}

/** Rethrows the error, adding a next step if the image is unknown. */
function suggestListing(error: unknown): never {
  if (!isCodedError(error) || codesOf(error)[0] !== 'IMAGE_NOT_FOUND') throw error;
  const { code, message, details, cause, canRetry } = error;
  const advice = 'Run "quarry images" to list the names. A seeded file is named without its directory';
  throw new CodedError(code, `${message}. ${advice}`, { details, cause, canRetry });
}

/** Node.js substitutes this character for bytes in an argument that are not valid UTF-8. */
const REPLACEMENT_CHARACTER = '\uFFFD';

/** @throws CliError CLI_BAD_ARGUMENT */
function refuseBadDestination(destination: string): void {
  if (destination === '' || destination.includes(REPLACEMENT_CHARACTER))
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      'the destination is empty or is not valid UTF-8: specify a file, or - for standard output',
    );
  if (destination !== '-') return;
  if (process.stdout.isTTY)
    throw new CliError('CLI_BAD_ARGUMENT', 'standard output is a terminal: redirect it to a file or a pipe');
  const image = fstatSync(process.stdout.fd, { bigint: true });
  const messages = fstatSync(process.stderr.fd, { bigint: true });
  // Standard output and standard error must be different files, or messages would corrupt the image. A character device
  // such as /dev/null is exempt, because it stores nothing.
  if (image.dev !== messages.dev || image.ino !== messages.ino || image.isCharacterDevice()) return;
  const message = 'the image and messages would both be written to standard output: redirect standard error elsewhere';
  throw new CliError('CLI_BAD_ARGUMENT', message);
}

function fetchSummary(report: FetchToFileReport): string {
  const { local, peer, seeder, origin } = report.bytesBySource;
  const seconds = formatDuration(report.fetchMs);
  const sources = [
    `this host ${formatBytes(local)}`,
    `other hosts ${formatBytes(peer)}`,
    `seeders ${formatBytes(seeder)}`,
    `Glance ${formatBytes(origin)}`,
  ];
  return `${report.name} → ${report.destination}: ${formatBytes(report.imageBytes)} in ${seconds}
From ${sources.join(', ')}. Received ${wireText(report)}. ${checksText(report)}`;
}

function checksText({ isHashChecked, isSigned }: FetchToFileReport): string {
  if (isHashChecked) return 'Image hash verified.';
  return isSigned ? 'All chunks verified.' : 'Not verified: no seeder has signed the image, and it has no hash.';
}

/** Compression ratios below this are not shown. */
const MIN_RATIO = 1.01;

/** Formats the number of bytes received over the network, and the compression ratio. */
function wireText({ bytesBySource, wireBytesBySource }: FetchToFileReport): string {
  const plain = bytesBySource.peer + bytesBySource.seeder + bytesBySource.origin;
  const wire = wireBytesBySource.peer + wireBytesBySource.seeder + wireBytesBySource.origin;
  return wire === 0 || plain / wire < MIN_RATIO
    ? formatBytes(wire)
    : `${formatBytes(wire)} (${(plain / wire).toFixed(2)}x compression)`;
}
