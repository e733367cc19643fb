/** `quarry scan`: reads images and estimates Quarry's savings. It does not start a daemon or write anything. */
import type { StormPlan } from '@quarry/dedup';
import { CliError, countOption, percentOption, rateOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import { exitCodes } from '../../cli/exit-codes.ts';
import { existingPaths } from '../../cli/existing-paths.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import type { ConfigKey } from '../../config/config.ts';
import { createSkippedItems } from '../../images/skipped-items.ts';
import type { Feature } from '../../node/node.ts';
import { scanText } from './scan-text.ts';

const originKeys: readonly ConfigKey[] = [
  'origin.kind',
  'origin.path',
  'origin.url',
  'origin.tokenFile',
  'origin.credentialsFile',
  'origin.idleTimeoutMs',
];

/** Time allowed for printing the report after Ctrl-C. */
const REPORT_MS = 10_000;

interface ScanFlags {
  readonly sample: string;
  readonly rate: string;
  readonly storm?: string;
  readonly hosts?: string;
  readonly link: string;
  readonly originLink: string;
}

export const scan: Feature = { name: 'scan', addCommands };

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('scan')
    .argument('[what...]', 'Image files or directories, or image IDs with --origin')
    .description("Estimate Quarry's savings for a set of images, without a daemon")
    .option('--sample <percent>', 'Read only this percentage of the images, chosen at random', '100%')
    .option('--rate <rate>', 'Maximum read rate, such as 200MiB/s', 'unlimited')
    .option('--storm <unshelves>', 'Also estimate the time for this many concurrent unshelves')
    .option('--hosts <number>', 'Number of hosts for --storm (default: one per unshelve)')
    .option('--link <rate>', 'Link speed of each host for --storm', '10Gbit/s')
    .option('--origin-link <rate>', 'Link speed of the Glance store for --storm', '10Gbit/s')
    .addHelpText(
      'after',
      examples(
        'quarry scan /var/lib/glance/images --storm 300 --hosts 40',
        'quarry scan --origin glance --origin-url http://controller:9292 --origin-token-file token',
      ),
    );
  cli.run(command, runScan, { hasNoDaemon: true, settings: originKeys });
}

async function runScan(session: Session, flags: ScanFlags, what: readonly string[]): Promise<void> {
  const { terminal, signal } = session;
  const plan = stormPlanOf(flags);
  const options = {
    sample: percentOption('--sample', flags.sample) / 100,
    bytesPerSecond: rateOption('--rate', flags.rate),
  };
  const config = session.config();
  const isOrigin = config.origin.kind !== 'none';
  if (!isOrigin && what.length === 0)
    throw new CliError('CLI_BAD_ARGUMENT', 'specify image files or directories, or an origin with --origin');
  const paths = isOrigin ? what : await existingPaths(what);
  const { withImages } = await import('../../node/image-sources.ts');
  const { estimateStorm, scanImages } = await import('@quarry/dedup');
  const skipped = createSkippedItems(({ name, reason }) => terminal.note(`skipped ${name}: ${reason}`));
  const report = await withImages(config, paths, signal, skipped, async (sources, deps) => {
    if (sources.length === 0)
      throw new CliError('CLI_BAD_ARGUMENT', 'no images found to scan. Check the names or the origin settings');
    session.extendShutdownTimeout(REPORT_MS);
    return scanImages(deps, sources, {
      ...options,
      signal,
      onProgress: (progress) => terminal.progress(progress),
    });
  });
  const isStopped = signal.aborted;
  const storm = plan && estimateStorm(report, plan);
  terminal.result({ ...report, isStopped, storm: storm ?? null }, (displayed) => scanText(displayed, storm, isStopped));
  if (isStopped) process.exitCode = exitCodes.interrupted.code;
}

function stormPlanOf({ storm, hosts, link, originLink }: ScanFlags): StormPlan | undefined {
  if (storm === undefined) {
    if (hosts === undefined) return undefined;
    throw new CliError('CLI_BAD_ARGUMENT', '--hosts requires --storm');
  }
  const unshelves = countOption('--storm', storm);
  return {
    unshelves,
    hosts: Math.min(unshelves, hosts === undefined ? unshelves : countOption('--hosts', hosts)),
    linkBytesPerSecond: rateOption('--link', link),
    originBytesPerSecond: rateOption('--origin-link', originLink),
  };
}
