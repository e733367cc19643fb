/** `quarry node`: runs the node daemon on a compute host. */
import { examples, HIDE_DISKS_HELP } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import type { Feature } from '../../node/node.ts';

export const node: Feature = { name: 'node', addCommands };

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('node')
    .description('Run the node daemon on a compute host')
    .option('--standby', 'Share the gateway with "quarry standby", as the systemd service does')
    .option('--hide-disks', HIDE_DISKS_HELP)
    .addHelpText('after', examples('quarry node -c /etc/quarry/quarry.toml', 'quarry node --data /srv/quarry'));
  cli.run(command, runNode, {
    hasAllSettings: true,
    settings: ['network.listen', 'network.bootstrap', 'gateway.listen', 'gateway.glance', 'cache.maxBytes'],
  });
}

async function runNode(session: Session, flags: { readonly standby?: true; readonly hideDisks?: true }): Promise<void> {
  if (flags.hideDisks) await (await import('../../cli/hide-disks-of-nova.ts')).hideDisksOfNova(session);
  await session.runDaemon({ role: 'node', readConfig: session.config, hasStandby: flags.standby });
}
