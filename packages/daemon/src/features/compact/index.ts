/** `quarry compact`: the command-line front end for `@quarry/dedup`. It needs neither a daemon nor settings. */
import { stat } from 'node:fs/promises';
import { resolve } from 'node:path';
import type { CompactReport } from '@quarry/dedup';
import { counted, errorCode, formatBytes } from '@quarry/runtime';
import { CliError, rateOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import { exitCodes } from '../../cli/exit-codes.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import type { Feature } from '../../node/node.ts';

/** Time allowed for saving the index after Ctrl-C. */
const SAVE_MS = 60_000;
const MAX_LISTED_FAILURES = 10;

export const compact: Feature = { name: 'compact', addCommands };

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('compact')
    .argument('<directory>', "Glance's image directory, which must be on XFS")
    .description("Free disk space by deduplicating identical blocks in Glance's files")
    .option('--rate <rate>', 'Maximum read rate, such as 200MiB/s', 'unlimited')
    .option('--dry-run', 'Report how much space would be freed without changing anything')
    .addHelpText(
      'after',
      examples(
        'quarry compact /var/lib/glance/images --dry-run',
        'quarry compact /var/lib/glance/images --rate 200MiB/s',
      ),
    );
  cli.run(command, runCompact, { hasNoDaemon: true });
}

async function runCompact(
  { terminal, clock, signal, extendShutdownTimeout, setExitCode }: Session,
  flags: { readonly rate: string; readonly dryRun?: boolean },
  [given = '']: readonly string[],
): Promise<void> {
  const bytesPerSecond = rateOption('--rate', flags.rate);
  await checkIsDirectory(given);
  const { compactDirectory } = await import('@quarry/dedup');
  extendShutdownTimeout(SAVE_MS);
  const report = await compactDirectory(clock, resolve(given), {
    bytesPerSecond,
    isDryRun: flags.dryRun === true,
    signal,
    onProgress: (progress) => terminal.progress(progress),
  });
  terminal.result(report, reportText);
  if (report.isStopped) setExitCode(exitCodes.interrupted.code);
  else if (report.failures.length > 0) setExitCode(exitCodes.disk.code);
}

async function checkIsDirectory(path: string): Promise<void> {
  const isWrong = await stat(path).then(
    (stats) => !stats.isDirectory(),
    (error: unknown) => errorCode(error) === 'ENOENT' || errorCode(error) === 'ENOTDIR',
  );
  if (isWrong)
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      `${path} is not a directory. Specify the directory set as filesystem_store_datadir in Glance`,
    );
}

function reportText(report: CompactReport): string {
  const { isDryRun, duplicateBytes, freedBytes, busyFiles, failures } = report;
  const lines: string[] = [];
  const add = (label: string, text: string): void => void lines.push(`${label.padEnd(11)} ${text}`);
  const verb = isDryRun ? 'examined' : 'compacted';
  add(
    'Files',
    `${report.files} total: ${report.compactedFiles} ${verb} in this run, ${report.earlierFiles} in earlier runs`,
  );
  if (report.files === 0) add('', "Is this Glance's filesystem_store_datadir? Subdirectories are not searched");
  if (busyFiles.length > 0) add('Skipped', `${counted(busyFiles.length, 'file')} that Glance is still writing`);
  for (const { name, message } of failures.slice(0, MAX_LISTED_FAILURES)) add('Failed', `${name}: ${message}`);
  if (failures.length > MAX_LISTED_FAILURES)
    add('Failed', `${failures.length - MAX_LISTED_FAILURES} more files. Use --json to list them all`);
  add('Read', formatBytes(report.readBytes));
  if (isDryRun) add('Would free', `${formatBytes(duplicateBytes)}. Nothing was changed`);
  else add('Freed', formatBytes(freedBytes));
  if (!isDryRun && freedBytes < duplicateBytes / 2)
    add('', `${formatBytes(duplicateBytes)} deduplicated. A project quota or concurrent uploads can hide the savings`);
  add('Disk', `${formatBytes(report.usedBytes)} of ${formatBytes(report.totalBytes)} used`);
  add('Restore', `needs ${formatBytes(report.restoreBytes)}, because file-level backups do not preserve shared blocks`);
  if (report.isStopped)
    add('Stopped', isDryRun ? 'before completion' : 'before completion. Run the command again to resume');
  return lines.join('\n');
}
