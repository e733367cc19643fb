/**
 * `quarry standby`: runs the small process that serves Nova while the node is down. It is implemented in `gateway/`.
 */
import { examples, HIDE_DISKS_HELP } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { novaKeyOf } from '../../config/nova-section.ts';
import type { Feature } from '../../node/node.ts';

export const standby: Feature = { name: 'standby', addCommands };

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('standby')
    .description("Forward Nova's requests to Glance while this host's node daemon is down")
    .option('--hide-disks', HIDE_DISKS_HELP)
    .addHelpText('after', examples('systemctl enable --now quarry-standby', 'quarry standby'));
  const run = async (session: Session, flags: { readonly hideDisks?: true }): Promise<void> => {
    const { runStandby } = await import('./run-standby.ts');
    await runStandby(session, cli.catalog, flags);
  };
  cli.run(command, run, { hasNoDaemon: true, settings: [novaKeyOf('instancesPath')] });
}
