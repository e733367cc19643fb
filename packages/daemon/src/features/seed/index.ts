/** `quarry seed`: runs a seeder, which starts by reading the files or images given on the command line. */
import { readdir, stat } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { formatBytes, formatDuration } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import { examples, HIDE_DISKS_HELP } from '../../cli/command-help.ts';
import { existingPaths } from '../../cli/existing-paths.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { joinAdvice } from '../../cli/join-advice.ts';
import { shortId, type Terminal } from '../../cli/terminal.ts';
import type { SeedReport } from '../../common/call-types.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { refuseOpenStackFile } from '../../common/openstack-file.ts';
import type { Config } from '../../config/config.ts';
import { seedImages, showJoinToken } from '../../control/control-api.ts';
import { textsOf, work } from '../../control/control-call.ts';
import type { ControlClient } from '../../control/control-client.ts';
import type { Feature, Node } from '../../node/node.ts';

/** Withdraws the seeded files that are not disk images. `what` is the same as for `seedImages`. */
const withdrawFiles = work<void, { what: readonly string[] }>('/v1/withdraw-files', {
  isLocalOnly: true,
  isRecorded: false,
});

export const seed: Feature = { name: 'seed', addCommands, open };

async function open(node: Node): Promise<void> {
  const { images } = node;
  const { seeding } = images;
  node.serve(seedImages, async ({ args, ...options }) => {
    if (!seeding) throw new DaemonError('DAEMON_BAD_REQUEST', 'only a seeder can seed images');
    const report = await seeding.seed(await images.seedSources(textsOf(args, 'what'), options), options);
    await images.cacheBudget.keep();
    images.cacheBudget.start();
    return report;
  });
  node.serve(withdrawFiles, async ({ args, signal }) =>
    (await import('./withdraw-other-files.ts')).withdrawOtherFiles(node, textsOf(args, 'what'), { signal }),
  );
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('seed')
    .argument('[what...]', 'Image files or directories, or image IDs with --origin')
    .description('Run the seeder daemon next to the Glance store and share its images')
    .option('--hide-disks', HIDE_DISKS_HELP)
    .addHelpText('after', examples('quarry seed -c /etc/quarry/seeder.toml', 'quarry seed /srv/public-images'))
    .addHelpText(
      'after',
      "\nEvery host in the cluster can read the specified files without a token, so Quarry rejects\nGlance's and Nova's files. To seed Glance images, set [origin] in seeder.toml (docs/install.md).",
    );
  cli.run(command, runSeeder, {
    hasAllSettings: true,
    settings: [
      'network.listen',
      'network.clusterKeyFile',
      'origin.kind',
      'origin.path',
      'origin.url',
      'cache.maxBytes',
    ],
  });
}

async function runSeeder(
  session: Session,
  flags: { readonly hideDisks?: true },
  what: readonly string[],
): Promise<void> {
  if (flags.hideDisks) await (await import('../../cli/hide-disks-of-nova.ts')).hideDisksOfNova(session);
  const config = session.config();
  const paths = config.origin.kind === 'none' ? await existingPaths(what) : what;
  if (config.origin.kind === 'none') await refuseOpenStackPaths(paths);
  await session.runDaemon({
    role: 'seeder',
    readConfig: session.config,
    async onReady(daemon) {
      await announceJoin(daemon, session.terminal);
      if (config.origin.kind !== 'glance')
        await daemon.call(withdrawFiles, { what: paths }, { signal: session.signal });
      await seedAtStart(session, daemon, config, paths);
    },
  });
}

/** @throws CliError CLI_INCOMPLETE if every image failed */
async function seedAtStart(
  { terminal, signal }: Session,
  daemon: ControlClient,
  config: Config,
  paths: readonly string[],
): Promise<void> {
  // If the seeder polls its origin, the watch policy decides which images to read, so do not read all of them here.
  const isWatchOnly = config.watch.everyMs > 0 && paths.length === 0;
  const report = isWatchOnly
    ? { images: [], failures: [] }
    : await daemon.call(
        seedImages,
        { what: paths },
        // Show progress only on a terminal. A log file holds one JSON object per line and already lists every image
        // that was read.
        { signal, onProgress: (progress) => process.stderr.isTTY && terminal.progress(progress) },
      );
  const hint =
    paths.length === 0 && config.origin.kind === 'none'
      ? 'nothing was seeded: specify image files or directories, or set [origin] and [watch] in the configuration'
      : 'nothing was seeded: no images were found. See the log for anything that was skipped';
  terminal.result({ event: 'seeded', ...report }, (displayed) => seededText(displayed) || (isWatchOnly ? '' : hint));
  if (report.images.length === 0 && report.failures.length > 0) {
    throw new CliError(
      'CLI_INCOMPLETE',
      `no images were seeded (${report.failures.length} failed). First error: ${report.failures[0]?.message}`,
    );
  }
}

/**
 * Rejects Glance's and Nova's files up front. The daemon would skip them anyway, but only after creating a cluster with
 * no images.
 */
async function refuseOpenStackPaths(paths: readonly string[]): Promise<void> {
  for (const path of paths) {
    const entries = (await stat(path)).isDirectory() ? await readdir(path, { withFileTypes: true }) : undefined;
    const files = entries?.filter((entry) => entry.isFile()).map(({ name }) => join(path, name)) ?? [path];
    for (const file of files) await refuseOpenStackFile(basename(file), file);
  }
}

function seededText({ images, failures }: SeedReport): string {
  const seeded = images.map(
    (image) =>
      `seeded ${[image.name, shortId(image)].join(' ').trim()}: ${formatBytes(image.imageBytes)}, ${formatBytes(image.newBytes)} new, ${formatDuration(image.durationMs)}`,
  );
  return [...seeded, ...failures.map(({ image, message }) => `failed to seed ${image}: ${message}`)].join('\n');
}

/** The join token is a secret, so it is printed only to a terminal and never to the journal or a pipe. */
async function announceJoin(daemon: ControlClient, terminal: Terminal): Promise<void> {
  // A seeder with a full disk cannot create a token, but must still start.
  const displayed = process.stderr.isTTY ? await daemon.call(showJoinToken, {}).catch(() => undefined) : undefined;
  const text = displayed
    ? `${joinAdvice(displayed)}\n`
    : 'To add compute hosts, run "quarry join --show" on this host.';
  terminal.note(...text.split('\n'));
}
