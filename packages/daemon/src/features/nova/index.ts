/**
 * Prepares base files and the disks of unshelved instances, so that Nova does not have to download their images. See
 * docs/how-it-works.md.
 */
import { resolve } from 'node:path';
import { collect, examples } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { novaKeyOf, novaSectionOf, writesNovaFiles } from '../../config/nova-section.ts';
import type { Feature } from '../../node/node.ts';
import type { WriterOptions } from './run-writer.ts';
import { metrics, settings } from './settings-and-metrics.ts';

export const nova: Feature<typeof settings, typeof metrics> = {
  name: 'nova',
  settings,
  metrics,
  addCommands,
  async open(node) {
    const { connectNova } = await import('./connect-nova.ts');
    await connectNova(node);
  },
};

function addCommands(cli: Cli): void {
  addWriterCommand(cli);
  const command = cli.program
    .command('base-directory')
    .description('Create the base file directory (runs as root before the daemon starts)')
    .option('--user <name>', 'User that the daemon runs as', 'quarry')
    .option('--link <path>', 'Symlink to the directory, for ReadWritePaths=', '/run/quarry-base-files')
    .addHelpText(
      'after',
      examples('sudo quarry base-directory', 'sudo quarry base-directory --config /etc/quarry/quarry.toml'),
    );
  cli.run(command, async (session, options: { readonly user: string; readonly link: string }) => {
    const given = novaSectionOf(session.config());
    const { provideBaseDirectory } = await import('@quarry/nova/host');
    const { findUser } = await import('../../common/find-user.ts');
    const daemon = { uid: findUser(options.user).uid, link: options.link, isOn: writesNovaFiles(given) };
    await provideBaseDirectory(resolve(given.instancesPath, '_base'), daemon);
  });
}

function addWriterCommand(cli: Cli): void {
  const command = cli.program
    .command('writer')
    .description('Write instance disks and base files (runs as the nova-compute user)')
    .option(
      '--listen <path>',
      'Socket path, for use without systemd. If its directory is setgid, that group can connect',
    )
    .option(
      '--nova-config <file>',
      'Nova configuration file to use until nova-compute is running (repeatable)',
      collect,
    )
    .option('--nova-set <key=value>', 'Override a Nova setting, such as libvirt.images_type=qcow2', collect)
    .addHelpText(
      'after',
      examples(
        'systemctl enable --now quarry-writer.socket',
        'sudo -u nova quarry writer --listen /var/lib/nova/quarry-writer.sock',
      ),
    );
  const serve = async (session: Session, options: WriterOptions): Promise<void> => {
    const { runWriter } = await import('./run-writer.ts');
    await runWriter(options, session);
  };
  cli.run(command, serve, { settings: [novaKeyOf('url'), 'origin.caFile'] });
}
