/** `quarry files` shows lazy base files to Nova and QEMU through FUSE. */
import { examples } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import type { Feature } from '../../node/node.ts';

export const files: Feature = { name: 'files', addCommands };

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('files')
    .description('Serve the lazy base files of Nova, as root')
    .option('--user <name>', 'User of the daemon. Default: the owner of its data directory')
    .addHelpText('after', examples('systemctl enable --now quarry-files', 'sudo quarry files'));
  const serve = async (session: Session, { user }: { readonly user?: string }): Promise<void> => {
    const { serveFiles } = await import('./serve-files.ts');
    await serveFiles(session, user);
  };
  cli.run(command, serve, { hasAllSettings: true });
}
