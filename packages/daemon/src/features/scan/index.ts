/** `quarry scan`: predicts what a cluster would store for a set of images. It needs no daemon and changes no image. */
import { CliError, percentOption, rateOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import { exitCodes } from '../../cli/exit-codes.ts';
import { existingPaths } from '../../cli/existing-paths.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import type { ConfigKey } from '../../config/config.ts';
import type { Feature } from '../../node/node.ts';
import { scanText } from './scan-text.ts';

const originKeys: readonly ConfigKey[] = [
  'origin.kind',
  'origin.path',
  'origin.url',
  'origin.tokenFile',
  'origin.credentialsFile',
  'origin.cloud',
  'origin.idleTimeoutMs',
];

interface ScanFlags {
  readonly base?: string;
  readonly privateBase?: boolean;
  readonly sample: string;
  readonly rate: string;
}

export const scan: Feature = { name: 'scan', addCommands };

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('scan')
    .argument('[images...]', 'Files or directories, or image IDs with --origin (default: all shelved snapshots)')
    .description('Predict the cache space that your snapshots need, without a daemon')
    .option('--base <image>', 'Base image of all snapshots (default: the first file, or base_image_ref in Glance)')
    .option('--private-base', 'Treat base images as private (default: files are public)')
    .option('--sample <percent>', 'Read only this percentage of the snapshots, chosen at random', '100%')
    .option('--rate <rate>', 'Maximum read rate, such as 200MiB/s', 'unlimited')
    .addHelpText(
      'after',
      '\nCompressed images are converted to raw one at a time, in $TMPDIR (default: /var/tmp).\nThis requires qemu-img, and space for one image and its uncompressed data.',
    )
    .addHelpText(
      'after',
      examples(
        'quarry scan debian.qcow2 web-1.qcow2 web-2.qcow2',
        'quarry scan --origin glance --origin-url http://controller:9292 --origin-credentials openrc',
      ),
    );
  cli.run(command, scanAndPrint, { hasNoDaemon: true, settings: originKeys });
}

async function scanAndPrint(session: Session, flags: ScanFlags, what: readonly string[]): Promise<void> {
  const { base, privateBase: isBasePrivate = false } = flags;
  const limits = {
    sample: percentOption('--sample', flags.sample) / 100,
    bytesPerSecond: rateOption('--rate', flags.rate),
  };
  if (session.config().origin.kind === 'none') {
    if (what.length === 0)
      throw new CliError('CLI_BAD_ARGUMENT', 'specify a base image file and its snapshots, or Glance with --origin');
    await existingPaths(base === undefined ? what : [base, ...what]);
  }
  const { runScan } = await import('./run-scan.ts');
  const report = await runScan(session, { what, base, isBasePrivate }, limits);
  const isStopped = session.signal.aborted;
  session.terminal.result({ ...report, isStopped }, scanText);
  if (isStopped) session.setExitCode(exitCodes.interrupted.code);
}
