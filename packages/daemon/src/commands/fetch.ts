import { formatBytes, formatDuration, printableData } from '@quarry/runtime';
import { examples } from '../cli/command-help.ts';
import type { Cli, CliContext } from '../cli/feature-cli.ts';
import { skipOutputCheck } from '../cli/standard-streams.ts';
import { createControlClient } from '../control/control-client.ts';
import type { FetchToFileReport } from './fetch-image.ts';
import { addConfigFlags, clientKeys, configOf } from './flags.ts';

export function addFetch({ program }: Cli, context: CliContext): void {
  const command = program
    .command('fetch')
    .argument('<image>', 'Name, id or first characters of the id')
    .argument('<dest>', 'File, directory or disk to write; - for standard output')
    .description('Download an image to a file or a disk')
    .option('--overwrite', 'Replace the destination if it exists')
    .option('--check-hash', 'Also hash the complete image. Each part is always checked')
    .option('--expect-hash <algorithm:hex>', 'Fail unless the image has this hash, such as sha512:…')
    .addHelpText('after', examples('quarry fetch debian-12 disk.img', 'quarry fetch 6f1c2a4e /dev/vdb --overwrite'));
  addConfigFlags(command, clientKeys).action(async (image: string, dest: string) => {
    const terminal = context.terminal();
    const config = configOf(command);
    const { overwrite, checkHash, expectHash } = command.opts<{
      overwrite?: boolean;
      checkHash?: boolean;
      expectHash?: string;
    }>();
    const { resolveDestination } = await import('./fetch-destination.ts');
    const { fetchImage } = await import('./fetch-image.ts');
    const destination = await resolveDestination(dest, image);
    const isStandardOutput = destination === '-';
    if (isStandardOutput) skipOutputCheck();
    const report = await fetchImage(
      createControlClient(config.control.socket),
      { image, destination, overwrite, checkHash, expectedHash: expectHash },
      { signal: context.signal, onProgress: (progress) => terminal.progress(progress) },
    );
    if (report.rivals !== undefined)
      terminal.note(
        `Warning: ${report.rivals + 1} seeders have different images called ${image}. This is the latest one. Rename one, or use --expect-hash`,
      );
    if (!isStandardOutput) return terminal.result(report, fetchSummary);
    terminal.note(...fetchSummary(printableData(report)).split('\n'));
  });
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
  if (isHashChecked) return 'The hash of the image is correct.';
  return isSigned ? 'All parts are correct.' : 'Not checked: no seeder has signed the image, and it has no hash.';
}

/** A lower ratio is not worth showing. */
const MIN_RATIO = 1.01;

/** Returns the bytes on the link, and the compression ratio. */
function wireText({ bytesBySource, wireBytesBySource }: FetchToFileReport): string {
  const plain = bytesBySource.peer + bytesBySource.seeder + bytesBySource.origin;
  const wire = wireBytesBySource.peer + wireBytesBySource.seeder + wireBytesBySource.origin;
  return wire === 0 || plain / wire < MIN_RATIO
    ? formatBytes(wire)
    : `${formatBytes(wire)} (${(plain / wire).toFixed(2)} × smaller)`;
}
