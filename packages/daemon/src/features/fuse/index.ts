/** `quarry fuse`: the FUSE server that exposes lazy base files to Nova and QEMU. */
import { examples } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import type { Feature } from '../../node/node.ts';

export const fuse: Feature = { name: 'fuse', addCommands };

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('fuse')
    .description("Serve Nova's lazy base files through FUSE (runs as root)")
    .option('--user <name>', 'User that the daemon runs as. Default: the owner of its data directory')
    .addHelpText('after', examples('systemctl enable --now quarry-fuse', 'sudo quarry fuse'));
  const serve = async (session: Session, { user }: { readonly user?: string }): Promise<void> => {
    const { serveFuseCommand } = await import('./serve-fuse-command.ts');
    await serveFuseCommand(session, user);
  };
  cli.run(command, serve, { hasAllSettings: true });
}
